type Failure = (StatusCode, String);

fn unavailable(error: impl ToString) -> Failure {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

async fn export(State(tenure): State<Tenure>, Path(id): Path<u64>) -> Result<(), Failure> {
    let request = tenure.lock(format!("export/{id}")).wait(Duration::from_secs(5));
    let grant = request.acquire().await.map_err(unavailable)?;
    let work = tokio::task::spawn_blocking(move || {
        for part in 0..10 {
            if let Some(stop) = grant.stop_notice() {
                return Err(unavailable(stop));
            }
            write_part(part, grant.token());
        }
        Ok(())
    });
    work.await.map_err(unavailable)?
}
