//! Packages, the first start, Kubernetes, monitoring and autoscaling.

mod autoscale;
mod first_start;
mod kubernetes;
mod monitoring;
mod packages;
