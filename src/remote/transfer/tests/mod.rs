mod deltas;
mod link;
mod power_cuts;
mod resuming;
