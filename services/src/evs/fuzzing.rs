//! Entry points for the fuzz targets: ordered messages.

use bytes::Bytes;
use ipc::message::evs::Group;

use super::message;

/// Decodes an ordered message and encodes it again. Both must have the same bytes after the topic.
pub fn evs_message(bytes: &Bytes) {
    let Ok((keys, payload)) = message::decode(bytes) else {
        return;
    };
    let groups: Vec<Group> = keys.iter().map(|key| Group(*key)).collect();
    let again = [&message::encode_head(&groups)[..], &payload[..]].concat();
    assert_eq!(again.get(1..), bytes.get(1..));
}
