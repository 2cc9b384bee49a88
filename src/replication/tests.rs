mod cluster;
mod follower;
mod leader;
