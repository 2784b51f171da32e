//! Waits until a condition is true, with a deadline, instead of sleeping for a fixed time.

use std::{
    fmt,
    future::Future,
    time::{Duration, Instant},
};

use anyhow::{Error, Result, bail};

/// The shortest pause between two polls.
pub const PAUSE: Duration = Duration::from_millis(20);
/// The pause grows to this during a long wait: a poll often starts dmctl, which takes CPU time from
/// other tests.
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// Asks again and again until the answer is `Some`, at most until `limit`. An error is no answer:
/// what is asked may not be there yet. Only a [`violation`] ends the wait.
///
/// # Errors
/// The deadline; the text says what was waited for and what was seen last. At once: what must never
/// be was seen.
pub async fn until<T, F, Fut>(what: &str, limit: Duration, ask: F) -> Result<T>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<Option<T>>>,
{
    poll(|waited| (waited / 5).clamp(PAUSE, LONGEST_PAUSE), what, limit, ask).await
}

/// As [`until`], with a fixed pause: for measurements, and for expensive polls.
///
/// # Errors
/// As [`until`].
pub async fn until_every<T, F, Fut>(
    pause: Duration,
    what: &str,
    limit: Duration,
    ask: F,
) -> Result<T>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<Option<T>>>,
{
    poll(|_| pause, what, limit, ask).await
}

async fn poll<T, F, Fut>(
    pause_after: impl Fn(Duration) -> Duration,
    what: &str,
    limit: Duration,
    mut ask: F,
) -> Result<T>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<Option<T>>>,
{
    let start = Instant::now();
    let mut last_error = None;
    loop {
        match ask().await {
            Ok(Some(answer)) => return Ok(answer),
            Ok(None) => {}
            Err(error) if error.is::<Violation>() => {
                return Err(error.context(format!("while waiting for {what}")));
            }
            Err(error) => last_error = Some(error),
        }

        if start.elapsed() > limit {
            match last_error {
                Some(error) => bail!("waited {limit:?} for {what}; last error: {error:#}"),
                None => bail!("waited {limit:?} for {what}"),
            }
        }

        tokio::time::sleep(pause_after(start.elapsed())).await;
    }
}

/// What must hold each time it is looked at, also while something else is waited for.
///
/// # Errors
/// It does not: a [`violation`].
pub fn always(holds: bool, what: impl FnOnce() -> String) -> Result<()> {
    if holds { Ok(()) } else { Err(violation(what())) }
}

/// An error that [`until`] does not wait out.
pub fn violation(what: String) -> Error {
    Violation(what).into()
}

#[derive(Debug)]
struct Violation(String);

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Violation {}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn an_error_is_asked_again_and_a_violation_is_not() {
        let n_asked = Cell::new(0);
        let ask = |ends_at: u32, holds: bool| {
            let n_asked = &n_asked;
            n_asked.set(0);

            until("the end", Duration::from_secs(3_600), move || async move {
                n_asked.set(n_asked.get() + 1);
                always(holds || n_asked.get() < 3, || "seen".to_owned())?;
                if n_asked.get() < ends_at {
                    bail!("not there yet")
                } else {
                    Ok(Some(n_asked.get()))
                }
            })
        };

        assert_eq!(ask(5, true).await.unwrap(), 5);
        let error = ask(5, false).await.unwrap_err();
        assert_eq!(
            (format!("{error:#}").as_str(), n_asked.get()),
            ("while waiting for the end: seen", 3)
        );
    }
}
