//! Packages, the first start, Kubernetes and autoscaling.

mod autoscale;
mod first_start;
mod kubernetes;
mod packages;
