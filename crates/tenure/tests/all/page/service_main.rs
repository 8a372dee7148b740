#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let tenure = Tenure::from_env().await?;
    let app = Router::new().route("/exports/{id}", post(export)).with_state(tenure.clone());
    let mut sigterm = signal(SignalKind::terminate())?;
    let mut sigint = signal(SignalKind::interrupt())?;
    let stop = async move { tokio::select! { _ = sigterm.recv() => {} _ = sigint.recv() => {} } };
    axum::serve(TcpListener::bind("127.0.0.1:3000").await?, app).with_graceful_shutdown(stop).await?;
    Ok(tenure.close().await?) // stops the work of dropped requests, and waits for it
}
