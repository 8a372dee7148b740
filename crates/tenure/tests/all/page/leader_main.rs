#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let tenure = Tenure::from_env().await?;
    let mut sigterm = signal(SignalKind::terminate())?;
    let mut sigint = signal(SignalKind::interrupt())?;
    let is_leader = Arc::new(AtomicBool::new(false)); // for your other tasks
    tokio::select! {
        ended = tokio::spawn(lead(tenure.clone(), is_leader.clone())) => ended??,
        _ = sigterm.recv() => {}
        _ = sigint.recv() => {}
    }
    Ok(tenure.close().await?)
}
