fn main() -> Result<(), Box<dyn std::error::Error>> {
    let tenure = Tenure::from_env()?;
    let grant = tenure.lock("import").wait(Duration::from_secs(60)).acquire()?;
    let is_terminated = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGTERM, signal_hook::consts::SIGINT] {
        signal_hook::flag::register(signal, is_terminated.clone())?;
    }
    for page in 0..100 {
        if let Some(stop) = grant.stop_notice() {
            return Err(stop.to_string().into());
        }
        if is_terminated.load(Ordering::SeqCst) {
            return Err("stopped by a signal".into());
        }
        import_page(page, grant.token());
    }
    Ok(grant.release()?)
}
