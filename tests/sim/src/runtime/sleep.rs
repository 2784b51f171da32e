//! Waiting on a process' own clock.

use std::{
    fmt,
    future::Future,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use super::{SimInstant, now, with};

/// Ends when the clock of the process that waits has reached the deadline.
#[derive(Debug)]
pub struct Sleep {
    deadline: SimInstant,
    timer: Option<(u64, u64)>,
}

pub fn sleep(span: Duration) -> Sleep {
    sleep_until(now() + span)
}

pub fn sleep_until(deadline: SimInstant) -> Sleep {
    Sleep { deadline, timer: None }
}

impl Sleep {
    fn cancel(&mut self) {
        if let Some(key) = self.timer.take() {
            let waker = with(|core| core.drop_timer(key));
            drop(waker);
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.cancel();
        if now() >= self.deadline {
            return Poll::Ready(());
        }

        let deadline = self.deadline;
        self.timer = Some(with(|core| core.add_timer(deadline, cx.waker().clone())));
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.cancel();
    }
}

/// The time ran out first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Elapsed;

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("deadline has elapsed")
    }
}

impl std::error::Error for Elapsed {}

/// A future with a deadline. The future is looked at first.
pub struct Timeout<F> {
    future: Pin<Box<F>>,
    sleep: Sleep,
}

pub fn timeout<F: Future>(span: Duration, future: F) -> Timeout<F> {
    Timeout { future: Box::pin(future), sleep: sleep(span) }
}

pub(super) fn timeout_at<F: Future>(deadline: SimInstant, future: F) -> Timeout<F> {
    Timeout { future: Box::pin(future), sleep: sleep_until(deadline) }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(output) = self.future.as_mut().poll(cx) {
            return Poll::Ready(Ok(output));
        }
        Pin::new(&mut self.sleep).poll(cx).map(|()| Err(Elapsed))
    }
}
