mod frame;
pub(crate) mod sample;
