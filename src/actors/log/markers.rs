//! Appends transaction markers. Each is validated on its own, in order with the other appends.

use actix::prelude::*;

use super::messages::AppendMarker;
use super::{LogActor, Queued};

impl Handler<AppendMarker> for LogActor {
    type Result = ();

    fn handle(&mut self, append: AppendMarker, ctx: &mut Context<Self>) {
        let AppendMarker { marker, is_raised } = append;
        let Some(marker) = self.accept(marker) else {
            return;
        };
        if let Err(error) = self.check_checkpoint() {
            return self.refuse(marker.append, error);
        }
        self.enqueue(Queued::Marker(AppendMarker { marker, is_raised }));
        self.drain_queue(ctx);
    }
}
