//! Rate limits and the back-off of the full copy, with real servers and processes. The benchmark measures the accuracy.

mod throttle {
    mod back_off;
    mod limits;
    mod task;
}
