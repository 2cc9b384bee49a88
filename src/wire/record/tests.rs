mod malformed_batch;
mod round_trip;
