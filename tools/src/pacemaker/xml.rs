//! What all readers of Pacemaker's XML share.

use roxmltree::Node;

/// An XML attribute; empty if it is absent.
pub(super) fn value<'a>(element: Node<'a, '_>, name: &str) -> &'a str {
    element.attribute(name).unwrap_or_default()
}
