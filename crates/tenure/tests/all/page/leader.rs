struct Leading(Arc<AtomicBool>);

impl Drop for Leading {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

async fn lead(tenure: Tenure, is_leader: Arc<AtomicBool>) -> Result<(), RunError> {
    let election = tenure.election("scheduler");
    let term = async move |grant: &Grant| {
        let _leading = Leading(is_leader.clone());
        is_leader.store(true, Ordering::SeqCst);
        grant.stopped().await;
    };
    election.lead("http://10.0.0.5:80", term).await
}
