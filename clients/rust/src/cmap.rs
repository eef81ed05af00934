//! cmap: configuration, state of the daemon, and statistics, as typed values with dotted keys.
//! The map is local: other nodes do not see what a client writes, and it ends with the daemon.
//!
//! # Example
//!
//! ```no_run
#![doc = include_str!("../examples/cmap.rs")]
//! ```

mod dialogues;

use bytes::Bytes;
use ipc::message::{
    self, CsError, MessageError, Service,
    cmap::{Found, Reply, Request},
};

use crate::{
    dialogue::{Answer, Ask, Protocol, done},
    service::{calls, clients},
};
use dialogues::{Entries, Keys};

pub use ipc::message::cmap::{
    Change, Entry, Event, Key, KeyError, Kind, MapId, Name, Text, Value, ValueError, track,
};

clients! {
    Cmap, "cmap", Event,
    /// A connection to the cmap service. It uses one map at a time, at first [`MapId::Icmap`].
    ///
    /// Names are keys or prefixes of keys. A key has 3 to 255 characters of `a-z A-Z 0-9 . _ - / :`,
    /// and a value at most 16,384 bytes.
}

/// Identifies a key watch of this client.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Tracker(u64);

calls! {
    /// Selects the map that this connection uses.
    ///
    /// # Errors
    /// [`CsError::Busy`]: the client tracks keys. [`CsError::NotExist`]: the daemon has no such map.
    fn use_map(map: MapId) -> ()
        = Ask::new(Request::SetCurrentMap { map: map as i32 }, |reply| match reply {
            Reply::SetCurrentMap(code) => done(code),
            _ => None,
        });

    /// The value of a key.
    ///
    /// # Errors
    /// [`CsError::NotExist`]: there is no such key.
    fn get(key: &str) -> Value = get(key);

    /// Sets the value of a key. The key is created if it does not exist; the type of its value may
    /// change.
    ///
    /// # Errors
    /// The key is unchanged. [`CsError::NameTooLong`]: the name cannot be a key, also because of its
    /// characters. [`CsError::Access`]: only the daemon or root may set this key.
    /// [`CsError::NotSupported`]: it belongs to a part of corosync that this daemon lacks.
    /// [`CsError::InvalidParam`]: the value is not valid for this key. [`CsError::NoSpace`]: all
    /// clients together would have more than 16,384 keys or 16 MiB.
    fn set(key: &str, value: Value) -> ()
        = Ask::new(Request::Set { key: key.into(), value: Ok(value) }, |reply| match reply {
            Reply::Set(code) => done(code),
            _ => None,
        });

    /// Deletes a key.
    ///
    /// # Errors
    /// [`CsError::NotExist`]: there is no such key. [`CsError::Access`]: only the daemon may delete this key.
    fn delete(key: &str) -> () = Ask::new(Request::Delete { key: key.into() }, |reply| match reply {
        Reply::Delete(code) => done(code),
        _ => None,
    });

    /// Adds `step` to an integer. The result wraps on overflow.
    ///
    /// # Errors
    /// [`CsError::NotExist`]: there is no such key. [`CsError::InvalidParam`]: the value is not an integer.
    /// [`CsError::Access`]: only the daemon may set this key.
    fn adjust(key: &str, step: i32) -> ()
        = Ask::new(Request::AdjustInt { key: key.into(), step }, |reply| match reply {
            Reply::AdjustInt(code) => done(code),
            _ => None,
        });

    /// The keys with this prefix, ascending; all keys for an empty prefix. The map may change
    /// during the call.
    fn keys(prefix: &str) -> Vec<Entry> = Keys::new(prefix);

    /// The keys with this prefix and their values, ascending; all keys for an empty prefix. The map
    /// may change during the call, so the result is not a consistent snapshot.
    fn entries(prefix: &str) -> Vec<(Key, Value)> = Entries::new(prefix);

    /// Subscribes to changes of a key, which need not exist. With [`track::PREFIX`], changes of all
    /// keys with this prefix are sent. `kinds` are bits of [`track`]. Each event carries
    /// `instance`. The client also receives its own changes.
    ///
    /// # Errors
    /// [`CsError::InvalidParam`]: `kinds` contains unknown bits. [`CsError::NotSupported`]: for a prefix in
    /// [`MapId::Stats`], `kinds` must contain both [`track::ADD`] and [`track::DELETE`].
    /// [`CsError::NoResources`]: the connection has 128 trackers, or 8 that match one key. A user
    /// without the right `manage` has 128 on all connections together, and 8 for the statistics.
    fn track(name: &str, kinds: i32, instance: u64) -> Tracker
        = Ask::new(
            Request::TrackAdd { name: name.into(), track_type: kinds, instance },
            |reply| match reply {
                Reply::TrackAdd(handle) => Some(handle.map(Tracker)),
                _ => None,
            },
        );

    /// Stops tracking a key. Events already sent may still arrive.
    ///
    /// # Errors
    /// [`CsError::BadHandle`]: the handle is unknown.
    fn untrack(tracker: Tracker) -> ()
        = Ask::new(Request::TrackDelete { handle: tracker.0 }, |reply| match reply {
            Reply::TrackDelete(instance) => Some(instance.map(drop)),
            _ => None,
        });
}

/// The message types of the cmap service.
#[derive(Debug)]
pub(crate) enum Cmap {}

impl Protocol for Cmap {
    const SERVICE: Service = Service::Cmap;
    type Request = Request;
    type Reply = Reply;
    type Event = Event;
    type DecoderState = ();

    fn decode_reply(request: &Request, bytes: Bytes) -> Result<Answer<Reply>, MessageError> {
        Ok(match message::Reply::decode_cmap(request, bytes)? {
            message::Reply::Cmap(reply) => Some(Ok(reply)),
            message::Reply::Refused(code) => Some(Err(code)),
            _ => None,
        })
    }

    fn decode_event((): &mut (), bytes: Bytes) -> Result<Option<Event>, MessageError> {
        match message::Event::decode(Service::Cmap, bytes)? {
            message::Event::Cmap(event) => Ok(Some(event)),
            _ => Ok(None),
        }
    }
}

fn get(key: &str) -> Ask<Cmap, Value> {
    Ask::new(
        Request::Get {
            key: key.into(),
            room: ROOM,
        },
        |reply| match reply {
            Reply::Get(found) => value(found),
            _ => None,
        },
    )
}

fn value(found: Result<Found, CsError>) -> Answer<Value> {
    match found {
        Ok(Found::Value(value)) => Some(Ok(value)),
        Ok(Found::Size { .. }) => None,
        Err(code) => Some(Err(code)),
    }
}

/// Buffer size for any value, so that the length need not be requested first.
const ROOM: u64 = Value::BYTES_MAX as u64;
