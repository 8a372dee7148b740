async fn report(tenure: &Tenure) -> Result<(), Box<dyn Error + Send + Sync>> {
    let job = tenure.scheduled("nightly/report", "15 2 * * MON-FRI").time_zone("Europe/Berlin");
    let job = job.wait(Duration::from_secs(60));
    match job.try_run(async |grant| send_report(grant.scheduled_at()).await).await? {
        Turn::Ran(result) => Ok(result?),
        Turn::Skipped(_) => Ok(()),
    }
}
