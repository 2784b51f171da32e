//! Part of the cutover.
