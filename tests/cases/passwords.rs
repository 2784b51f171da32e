//! Passwords from variables and files, cleartext authentication, and encrypted S3 credentials.

mod cleartext;
mod external;
mod fixture;
mod lockout;
mod storage;
mod token_gateway;
