//! Config sync: transfers a newer configuration file to a node that missed a change.
//!
//! Such a node may know too few nodes to enter their ring. So this does not use the ring, but
//! single frames between two nodes that have a session. The node with the newer file starts, and
//! the other one fetches the text piece by piece. The next announcement recovers from a lost frame.
//!
//! ```text
//!   newer                            older
//!     | news 9 -----------------------> |    when the session starts, and then again until it has the file
//!     | <------------------ ask 9 at 0  |
//!     | piece of 9 at 0 --------------> |
//!     | <------------------ ask 9 at .. |
//!     | piece of 9 at .. -------------> |    the text is complete: the daemon checks it and reloads
//!     | <------------------ have 9      |    the answer to the next announcement
//! ```
//!
//! Only a file with an [`Agreement`] is announced, so one node's edit never reaches the others. The
//! receiver decides by [`InstalledFile::yields_to`]. A file without `totem.config_version` is
//! neither announced nor replaced.
//!
//! A frame is [`KIND`] and a [`Note`], in [`codec`].

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use protocol::{Instant, NodeId, mutant};
use serde::{Deserialize, Serialize};
use tracing::{debug, info, warn};

use crate::node::{
    codec::{self, ByteString, DecodeError},
    installed_file::{Agreement, InstalledFile},
    time_limits::INSTALL_MAX,
};

/// The first byte of each frame. The kinds of the ring's frames are below it.
pub(crate) const KIND: u8 = 0x80;

/// The most bytes of a piece before those of the text: two kinds, and four numbers of any length.
const HEAD_BYTES: usize = 2 + 10 + 3 * 5;

/// Maximum length of a text in bytes. The daemon does not read longer files.
const TEXT_BYTES_MAX: usize = 1 << 18;

/// Maximum frame size in bytes. It stays far below the sizes that only some networks carry well.
const FRAME_BYTES_MAX: usize = 8 * 1024;

/// A frame size that every session can carry.
const FRAME_BYTES_MIN: usize = 400;

/// Time between the first announcements to one node, and their number.
const NEWS_INTERVAL: Duration = Duration::from_secs(1);
const NEWS_QUICK: u8 = 30;

/// Time between further announcements. The node cannot use the file, or has an older version of the
/// daemon.
const NEWS_INTERVAL_LONG: Duration = Duration::from_secs(60);

/// What this node serves to others, and what it fetches.
#[derive(Debug, Default)]
pub(crate) struct ConfigSync {
    file: InstalledFile,
    /// A fetched file that is on the disk, but not applied yet. It is announced instead of `file`: no
    /// reload applies it until all members have it, and its source may be gone.
    fetched: Option<InstalledFile>,
    /// Nodes with a session.
    peers: BTreeMap<NodeId, SyncPeer>,
    /// The earliest announcement of all peers.
    due: Option<Instant>,
    coming: Option<Fetch>,
    taken: Option<TakenFile>,
    outputs: VecDeque<Output>,
}

/// A newer file that this node is fetching. All of it comes from the node that has announced it:
/// other nodes have other local settings, and so other texts, under the same digest.
#[derive(Debug)]
struct Fetch {
    from: NodeId,
    news: FileNews,
    /// The text so far, and when it last grew.
    text: BytesMut,
    progress: Instant,
}

/// The last file that was complete.
#[derive(Clone, Copy, Debug)]
struct TakenFile {
    digest: u64,
    at: Instant,
}

#[derive(Debug)]
struct SyncPeer {
    /// The largest frame that reaches it, in bytes.
    frame_bytes: usize,
    /// The next announcement to it.
    news_at: Option<Instant>,
    /// How many announcements follow at short intervals.
    quick_left: u8,
}

/// What the node has to do.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Output {
    /// Send this frame to a node.
    Send(NodeId, Bytes),
    /// A newer file is complete.
    Take(Bytes, Agreement),
}

/// The content of a frame. Each names a file by its digest.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) enum Note {
    /// The sender has this file.
    News(FileNews),
    /// The sender does not need this file. `edited`: the version of its own one if that is not
    /// agreed, else 0.
    Have { digest: u64, edited: u64 },
    /// The sender wants the text of this file from this offset on.
    Ask(u64, u32),
    /// A part of a text.
    Piece(FilePiece),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct FileNews {
    digest: u64,
    version: u64,
    agreement: Agreement,
    /// [`Agreement::skipped_from`].
    #[serde(
        deserialize_with = "codec::if_present",
        skip_serializing_if = "Option::is_none"
    )]
    skipped_from: Option<u64>,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct FilePiece {
    digest: u64,
    offset: u32,
    /// Bytes of the whole text.
    total: u32,
    #[serde(with = "ByteString")]
    bytes: Bytes,
}

impl ConfigSync {
    /// Records that this node now has this file.
    pub(crate) fn keep(&mut self, now: Instant, mut file: InstalledFile) {
        let known = [self.offered(), &self.file];
        if let Some(known) = known.into_iter().find(|it| it.digest == file.digest) {
            // Another node may have fetched a part of it. A new agreement comes without a text.
            file.text = known.text.clone();
        }
        self.fetched = None;
        // A fetch under way was judged against the old file, so it ends with a new one.
        if self.file != file {
            self.file = file;
            self.coming = None;
            self.announce(now);
        }
        self.schedule();
    }

    /// Records that a fetched file has been written.
    pub(crate) fn pass_on(&mut self, now: Instant, file: InstalledFile) {
        if self.offered().digest != file.digest {
            self.fetched = Some(file);
            self.announce(now);
            self.schedule();
        }
    }

    fn announce(&mut self, now: Instant) {
        // The members of the ring get the file from the change itself.
        self.peers
            .values_mut()
            .for_each(|peer| peer.announce(now + INSTALL_MAX));
    }

    /// The file that other nodes may fetch.
    fn offered(&self) -> &InstalledFile {
        self.fetched.as_ref().unwrap_or(&self.file)
    }

    /// The announcement of this node's file. `None`: other nodes must not get it.
    fn news(&self) -> Option<FileNews> {
        let file = self.offered();
        let mut agreement = file.agreement;
        if mutant!(UnagreedFileSpreads) {
            agreement.get_or_insert_default();
        }
        let news = FileNews {
            digest: file.digest,
            version: file.version,
            agreement: agreement?,
            skipped_from: agreement?.skipped_from,
        };
        (news.version > 0).then_some(news)
    }

    /// The largest frame that reaches a node has changed. The links also report it for a new
    /// session.
    pub(crate) fn handle_path(&mut self, node: NodeId, frame_bytes: usize) {
        let frame_bytes = frame_bytes.clamp(FRAME_BYTES_MIN, FRAME_BYTES_MAX);
        let peer = self.peers.entry(node).or_insert(SyncPeer {
            frame_bytes,
            news_at: None,
            quick_left: 0,
        });
        peer.frame_bytes = frame_bytes;
    }

    /// A session with a node has started. `handle_path` has added the peer for it.
    pub(crate) fn handle_up(&mut self, now: Instant, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.announce(now);
        }
        self.schedule();
    }

    /// A session with a node has ended.
    pub(crate) fn handle_down(&mut self, node: NodeId) {
        self.peers.remove(&node);
        self.coming.take_if(|coming| coming.from == node);
        self.schedule();
    }

    /// Sends the announcements that are due.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        if self.due.is_none_or(|at| at > now) {
            return;
        }
        let news = Note::News(self.news().expect("only an agreed file is due")).encode();
        for (&node, peer) in &mut self.peers {
            if peer.news_at.is_none_or(|at| at > now) {
                continue;
            }
            let interval = if peer.quick_left > 0 {
                NEWS_INTERVAL
            } else {
                NEWS_INTERVAL_LONG
            };
            peer.quick_left = peer.quick_left.saturating_sub(1);
            peer.news_at = Some(now + interval);
            self.outputs.push_back(Output::Send(node, news.clone()));
        }
        self.schedule();
    }

    /// When to call [`handle_timeout`](Self::handle_timeout) next.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.due
    }

    /// Recomputes when the next announcement is due: never, if this node's file must not spread.
    fn schedule(&mut self) {
        let first = self.peers.values().filter_map(|peer| peer.news_at).min();
        self.due = self.news().and(first);
        self.check_invariants();
    }

    fn check_invariants(&self) {
        debug_assert!(self.due.is_none() || self.news().is_some());
        if let Some(coming) = &self.coming {
            debug_assert!(coming.text.len() < TEXT_BYTES_MAX);
            debug_assert_ne!(coming.news.digest, self.file.digest);
        }
    }

    /// Returns the next effect to carry out.
    pub(crate) fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Handles a frame of a node with a session.
    ///
    /// # Errors
    /// The frame was dropped.
    pub(crate) fn handle_frame(
        &mut self,
        now: Instant,
        from: NodeId,
        frame: &[u8],
    ) -> Result<(), DecodeError> {
        match codec::decode(frame)? {
            Note::News(news) => self.on_news(now, from, news),
            // It is about a file that this node no longer has, or must not hand on.
            Note::Have { digest, .. } | Note::Ask(digest, _)
                if digest != self.offered().digest || self.news().is_none() => {}
            Note::Have { edited, .. } => self.on_have(from, edited),
            Note::Ask(digest, offset) => self.answer(from, digest, offset),
            Note::Piece(piece) => self.on_piece(now, from, &piece),
        }
        self.check_invariants();
        Ok(())
    }

    /// A peer announces its file. Declines it unless it outranks ours. Otherwise starts the fetch,
    /// or repeats the last request, which recovers from a lost frame.
    fn on_news(&mut self, now: Instant, from: NodeId, mut news: FileNews) {
        news.agreement.skipped_from = news.skipped_from;
        let digest = news.digest;
        let version = news.version;
        if digest == self.file.digest || !self.file.yields_to(version, news.agreement) {
            let edited = match self.file.agreement {
                None => self.file.version,
                Some(_) => 0,
            };
            return self.send(from, &Note::Have { digest, edited });
        }
        // A file that the daemon could not use is fetched again only at the slow announcements.
        if let Some(taken) = self.taken
            && taken.digest == digest
            && now.since(taken.at) < NEWS_INTERVAL_LONG * 3 / 4
        {
            return;
        }
        // Another sender of the same file takes over if the first one has stopped answering.
        let continues = self.coming.as_ref().is_some_and(|coming| {
            coming.news.digest == digest
                && (coming.from == from || now.since(coming.progress) < NEWS_INTERVAL)
        });
        if !continues {
            info!(node = %from, version, "node has a newer configuration file: fetching it");
            self.coming = Some(Fetch {
                from,
                news,
                text: BytesMut::new(),
                progress: now,
            });
        }
        self.fetch(from);
    }

    /// A peer does not need our file: stops the announcements to it. Warns once if its own file is
    /// a hand edit with a higher version, because then neither file replaces the other.
    fn on_have(&mut self, from: NodeId, edited: u64) {
        let peer = self.peers.get_mut(&from);
        let was_due = peer.and_then(|peer| peer.news_at.take()).is_some();
        if was_due && edited > self.file.version {
            warn!(
                node = %from, version = edited, own = self.file.version,
                "node has a higher config_version, but no quorate ring has agreed on its file, so \
                 this node does not take it: see `corosyncctl doctor`"
            );
        }
        self.schedule();
    }

    /// Asks `from` for the next part of the newer text, unless another node is its source.
    fn fetch(&mut self, from: NodeId) {
        if let Some(coming) = self.coming.as_ref().filter(|coming| coming.from == from) {
            let note = Note::Ask(coming.news.digest, bytes_u32(coming.text.len()));
            self.send(from, &note);
        }
    }

    /// Sends a part of this node's text.
    fn answer(&mut self, to: NodeId, digest: u64, offset: u32) {
        let Some(peer) = self.peers.get(&to) else {
            return;
        };
        let room = peer.frame_bytes - HEAD_BYTES;
        let text = &self.offered().text;
        let start = usize::try_from(offset)
            .unwrap_or(usize::MAX)
            .min(text.len());
        let end = text.len().min(start.saturating_add(room));
        let bytes = text.slice(start..end);
        let note = Note::Piece(FilePiece {
            digest,
            offset,
            total: bytes_u32(text.len()),
            bytes,
        });
        self.send(to, &note);
    }

    /// Appends the next part of the fetched text. Asks for more, or hands the whole text to the
    /// store.
    fn on_piece(&mut self, now: Instant, from: NodeId, piece: &FilePiece) {
        let FilePiece { digest, offset, .. } = *piece;
        let coming = match &mut self.coming {
            Some(coming) if coming.from == from && coming.news.digest == digest => coming,
            _ => return,
        };
        let total = usize::try_from(piece.total).unwrap_or(usize::MAX);
        // An empty piece makes no progress, so the same request would be repeated without end.
        let is_next = bytes_u32(coming.text.len()) == offset && !piece.bytes.is_empty();
        if !is_next || total > TEXT_BYTES_MAX || coming.text.len() + piece.bytes.len() > total {
            // A late duplicate, or a fault of the sender. The next announcement starts again here.
            debug!(node = %from, digest, offset, "part of a configuration file dropped");
            return;
        }
        coming.text.extend_from_slice(&piece.bytes);
        coming.progress = now;
        if coming.text.len() < total {
            return self.fetch(from);
        }
        let whole = Output::Take(coming.text.split().freeze(), coming.news.agreement);
        self.outputs.push_back(whole);
        self.coming = None;
        self.taken = Some(TakenFile { digest, at: now });
    }

    fn send(&mut self, to: NodeId, note: &Note) {
        self.outputs.push_back(Output::Send(to, note.encode()));
    }
}

impl SyncPeer {
    fn announce(&mut self, at: Instant) {
        self.news_at = Some(at);
        self.quick_left = NEWS_QUICK;
    }
}

impl Note {
    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(KIND, self)
    }
}

/// A length as a field. All texts are far shorter than 4 GiB.
fn bytes_u32(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::slice;

    use super::*;

    fn node(number: u32) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    /// A file. `agreed`: the sequence of the ring that has agreed on it, and the round.
    fn file(text: &[u8], version: u64, agreed: Option<(u64, u32)>) -> InstalledFile {
        let agreement = agreed.map(|(seq, round)| Agreement {
            forced: 0,
            seq,
            rep: 1,
            round,
            skipped_from: None,
        });
        InstalledFile {
            agreement,
            ..InstalledFile::new(Bytes::copy_from_slice(text), version, Vec::new())
        }
    }

    /// Node 1 has a text of version 9, and node 2 one of version 7.
    fn pair(text: &Bytes) -> [ConfigSync; 2] {
        pair_with(file(text, 9, Some((4, 1))), file(b"old", 7, None))
    }

    /// Nodes 1 and 2 with a session.
    fn pair_with(first: InstalledFile, second: InstalledFile) -> [ConfigSync; 2] {
        let mut pair = [ConfigSync::default(), ConfigSync::default()];
        pair[0].keep(at(0), first);
        pair[1].keep(at(0), second);
        for (config_sync, peer) in pair.iter_mut().zip([2, 1]) {
            config_sync.handle_path(node(peer), 1_000);
            config_sync.handle_up(at(0), node(peer));
        }
        pair
    }

    /// Carries frames between the two until none is left. Each frame whose number `loses` names is
    /// lost. Returns the texts that node 2 has got.
    fn talk(pair: &mut [ConfigSync; 2], now: Instant, loses: &[usize]) -> Vec<Bytes> {
        let (mut taken, mut frames) = (Vec::new(), 0);
        pair.iter_mut()
            .for_each(|config_sync| config_sync.handle_timeout(now));
        while let Some((from, output)) =
            (0..2).find_map(|from| pair[from].poll_output().map(|output| (from, output)))
        {
            match output {
                Output::Take(text, _) => {
                    assert_eq!(from, 1, "node 1 has the newer file");
                    taken.push(text);
                }
                Output::Send(to, frame) => {
                    assert!(frame.len() <= 1_000, "{}", frame.len());
                    frames += 1;
                    if !loses.contains(&frames) {
                        let receiver = to.get() as usize - 1;
                        assert_ne!(receiver, from);
                        pair[receiver]
                            .handle_frame(now, node(from as u32 + 1), &frame)
                            .expect("a frame");
                    }
                }
            }
        }
        taken
    }

    #[test]
    fn a_node_with_an_older_file_gets_the_newer_one_and_then_there_is_silence() {
        let text = Bytes::from("key = 1\n".repeat(1_000));
        let mut pair = pair(&text);
        assert_eq!(talk(&mut pair, at(0), &[]), slice::from_ref(&text));
        // The daemon of node 2 has not applied it yet, and gets it only once.
        assert!(talk(&mut pair, at(1), &[]).is_empty());
        pair[1].keep(at(1), file(&text, 9, Some((4, 1))));
        assert!(talk(&mut pair, at(5), &[]).is_empty());
        assert_eq!(
            [pair[0].poll_timeout(), pair[1].poll_timeout()],
            [None, None]
        );
    }

    #[test]
    fn a_lost_frame_delays_the_file_until_the_next_announcement() {
        let text = Bytes::from("x".repeat(3_000));
        for lost in 1..=10 {
            let mut pair = pair(&text);
            let mut taken = talk(&mut pair, at(0), &[lost]);
            taken.extend(talk(&mut pair, at(1), &[]));
            assert_eq!(taken, slice::from_ref(&text), "frame {lost}");
        }
    }

    #[test]
    fn a_node_without_a_version_announces_nothing_and_takes_nothing() {
        let mut pair = [ConfigSync::default(), ConfigSync::default()];
        for (config_sync, peer) in pair.iter_mut().zip([2, 1]) {
            config_sync.handle_path(node(peer), 1_000);
            config_sync.handle_up(at(0), node(peer));
            assert_eq!(config_sync.poll_timeout(), None);
        }
        pair[0].keep(at(0), file(b"first", 1, Some((4, 1))));
        assert!(talk(&mut pair, at(2), &[]).is_empty());
    }

    #[test]
    fn only_an_agreed_file_of_a_higher_rank_is_taken() {
        for (why, first, second, is_taken) in [
            (
                "one node's edit",
                file(b"a", 9, None),
                file(b"b", 7, None),
                false,
            ),
            (
                "a higher version",
                file(b"a", 9, Some((4, 0))),
                file(b"b", 7, Some((8, 1))),
                true,
            ),
            (
                "a later command",
                file(b"a", 9, Some((8, 1))),
                file(b"b", 9, Some((4, 2))),
                true,
            ),
            (
                "a later majority",
                file(b"a", 9, Some((8, 0))),
                file(b"b", 9, Some((4, 1))),
                true,
            ),
            (
                "the same text",
                file(b"a", 9, Some((8, 1))),
                file(b"a", 9, Some((4, 1))),
                false,
            ),
            (
                "an edit is kept",
                file(b"a", 9, Some((8, 1))),
                file(b"b", 9, None),
                false,
            ),
            (
                "a higher edit is kept",
                file(b"a", 9, Some((8, 1))),
                file(b"b", 10, None),
                false,
            ),
            (
                "an agreed edit is kept",
                file(b"a", 9, Some((8, 1))),
                file(b"b", 9, Some((4, 0))),
                false,
            ),
        ] {
            let mut pair = pair_with(first, second);
            assert_eq!(
                talk(&mut pair, at(0), &[]).len(),
                usize::from(is_taken),
                "{why}"
            );
            assert_eq!(pair[0].poll_timeout().is_some(), is_taken, "{why}");
        }
    }

    #[test]
    fn a_file_that_is_not_agreed_is_not_served_on_request() {
        let edited = file(b"a", 9, None);
        let ask = Note::Ask(edited.digest, 0).encode();
        let [mut first, _] = pair_with(edited, file(b"b", 7, None));
        first.handle_frame(at(0), node(2), &ask).expect("a frame");
        assert_eq!(first.poll_output(), None);
    }

    #[test]
    fn a_sender_that_breaks_the_rules_costs_no_memory() {
        let mut config_sync = ConfigSync::default();
        config_sync.keep(at(0), file(b"old", 1, None));
        config_sync.handle_path(node(1), 1_000);
        let piece = |offset, total| {
            Note::Piece(FilePiece {
                digest: 3,
                offset,
                total,
                bytes: Bytes::from_static(b"four"),
            })
        };
        let news = Note::News(FileNews {
            digest: 3,
            version: 2,
            agreement: Agreement::default(),
            skipped_from: None,
        });
        for note in [
            piece(0, 4),
            news,
            piece(4, 8),
            piece(0, 3),
            piece(0, u32::MAX),
        ] {
            config_sync
                .handle_frame(at(0), node(1), &note.encode())
                .expect("a frame");
        }
        let outputs: Vec<Output> = std::iter::from_fn(|| config_sync.poll_output()).collect();
        assert_eq!(outputs, [Output::Send(node(1), Note::Ask(3, 0).encode())]);
        assert_eq!(config_sync.coming.map(|coming| coming.text.len()), Some(0));
    }

    #[test]
    fn all_of_a_text_comes_from_the_node_that_has_announced_it() {
        let news = Note::News(FileNews {
            digest: 3,
            version: 2,
            agreement: Agreement::default(),
            skipped_from: None,
        });
        let piece = |offset, bytes| {
            Note::Piece(FilePiece {
                digest: 3,
                offset,
                total: 4,
                bytes: Bytes::from_static(bytes),
            })
        };
        let mut config_sync = ConfigSync::default();
        config_sync.keep(at(0), file(b"old", 1, None));
        let mut taken = |notes: &[(u64, u32, Note)]| {
            for (second, from, note) in notes {
                config_sync
                    .handle_frame(at(*second), node(*from), &note.encode())
                    .expect("a frame");
            }
            std::iter::from_fn(|| config_sync.poll_output()).find_map(|output| match output {
                Output::Take(text, _) => Some(text),
                Output::Send(..) => None,
            })
        };
        let mixed = [
            (0, 1, news.clone()),
            (0, 1, piece(0, b"aa")),
            (0, 2, news.clone()),
            (0, 2, piece(2, b"bb")),
        ];
        assert_eq!(taken(&mixed), None);
        // Node 1 has stopped answering.
        let again = [
            (1, 2, news),
            (1, 2, piece(0, b"bb")),
            (1, 1, piece(2, b"aa")),
            (1, 2, piece(2, b"bb")),
        ];
        assert_eq!(taken(&again), Some(Bytes::from_static(b"bbbb")));
    }

    #[test]
    fn a_note_has_these_bytes() {
        let piece = Note::Piece(FilePiece {
            digest: 9,
            offset: 2,
            total: 5,
            bytes: Bytes::from_static(b"cde"),
        });
        let bytes = b"\x80\x03\x09\x02\x05\x03cde";
        assert_eq!(piece.encode()[..], bytes[..]);
        let news = Note::News(FileNews {
            digest: 1,
            version: 2,
            agreement: Agreement {
                forced: 0,
                seq: 3,
                rep: 4,
                round: 5,
                skipped_from: None,
            },
            skipped_from: None,
        });
        assert_eq!(news.encode()[..], [0x80, 0, 1, 2, 0, 3, 4, 5]);
        for note in [
            news,
            Note::Have {
                digest: 2,
                edited: 3,
            },
            Note::Ask(3, 4),
            piece,
        ] {
            assert_eq!(codec::decode::<Note>(&note.encode()), Ok(note));
        }
        for length in 0..bytes.len() {
            assert_eq!(
                codec::decode::<Note>(&bytes[..length]),
                Err(DecodeError::DeserializeUnexpectedEnd),
                "{length}"
            );
        }
        assert!(codec::decode::<Note>(b"\x80\x04\0\0\0\0").is_err());
    }

    #[test]
    fn notes_of_earlier_releases_are_read() {
        let examples = [
            Note::News(FileNews {
                digest: 1,
                version: 2,
                agreement: Agreement {
                    forced: 3,
                    seq: 4,
                    rep: 5,
                    round: 6,
                    skipped_from: None,
                },
                skipped_from: None,
            }),
            Note::Have {
                digest: 1,
                edited: 2,
            },
            Note::Ask(1, 2),
            Note::Piece(FilePiece {
                digest: 1,
                offset: 2,
                total: 30,
                bytes: Bytes::from_static(b"text"),
            }),
        ];
        let recode = |bytes: &[u8]| Some(codec::decode::<Note>(bytes).ok()?.encode().into());
        let examples = examples.map(|note| note.encode());
        samples::check_bytes("wire/config-sync", &[1], examples, recode);
        let skipping = Note::News(FileNews {
            digest: 1,
            version: 9,
            agreement: Agreement::default(),
            skipped_from: Some(2),
        });
        samples::check_bytes("wire/v3/skipped-news", &[], [skipping.encode()], recode);
    }
}
