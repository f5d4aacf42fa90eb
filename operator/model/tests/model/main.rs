//! Tests that search the model, check its reductions, and compare it with the real code.

mod mutants;
mod quick;
mod reduction;
mod refinement;
