mod deltas;
mod link;
mod power_cuts;
mod preparing;
mod resuming;
