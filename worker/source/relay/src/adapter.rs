//! Lets dm-feed, which lies below this crate, read the relay log.

use dm_feed::{Opening, RelayLog, RelayReader};
use dm_model::{
    BinlogPosition, GtidSet,
    error::{Report, Retry},
};
use dm_mysql::schema::BinlogFile;
use futures::future::BoxFuture;

use crate::{error::Error, reader::Reader, relay::Relay};

impl RelayLog for Relay {
    fn ready(&self) -> BoxFuture<'_, Result<(), Report>> {
        Box::pin(async move { Relay::ready(self).await.map_err(|error| error.to_report()) })
    }

    fn is_serving(&self, at: &BinlogPosition) -> bool {
        Relay::is_serving(self, at)
    }

    fn add_files(&self, server: &str, files: &mut Vec<BinlogFile>) {
        Relay::add_files(self, server, files)
    }

    fn purged_before(&self, server: &str, file: &str) -> Option<GtidSet> {
        Relay::purged_before(self, server, file)
    }

    fn open_at<'a>(&'a self, server: &'a str, at: &'a BinlogPosition) -> Opening<'a> {
        Box::pin(async move { boxed(Relay::open_at(self, server, at).await) })
    }

    fn open_after<'a>(&'a self, current: &'a str, gtids: &'a GtidSet) -> Opening<'a> {
        Box::pin(async move { boxed(Relay::open_after(self, current, gtids).await) })
    }

    fn open_former<'a>(&'a self, current: &'a str, gtids: &'a GtidSet) -> Opening<'a> {
        Box::pin(async move { boxed(Relay::open_former(self, current, gtids).await) })
    }
}

impl RelayReader for Reader {
    fn server(&self) -> &str {
        Reader::server(self)
    }

    fn is_local(&self) -> bool {
        Reader::is_local(self)
    }

    fn next(&mut self, if_missing: Retry) -> BoxFuture<'_, Result<Option<Vec<u8>>, Report>> {
        Box::pin(async move {
            Reader::next(self).await.map_err(|error| match error {
                Error::Missing { .. } => Report::of(&error, if_missing),
                _ => error.to_report(),
            })
        })
    }

    fn try_next(&mut self) -> Option<Vec<u8>> {
        Reader::try_next(self)
    }

    fn into_gtids(self: Box<Self>) -> Option<GtidSet> {
        Reader::into_gtids(*self)
    }
}

fn boxed(opened: Result<Option<Reader>, Error>) -> Result<Option<Box<dyn RelayReader>>, Report> {
    Ok(opened
        .map_err(|error| error.to_report())?
        .map(|reader| Box::new(reader) as Box<dyn RelayReader>))
}
