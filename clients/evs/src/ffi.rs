//! The functions of `corosync/evs.h`.
//!
//! Each function checks its arguments, finds the handle, and calls safe code. A null pointer
//! results in an error code. The caller guarantees that other pointers are valid, as the manual
//! pages require.

use std::{
    ffi::{c_int, c_uint, c_void},
    os::fd::AsRawFd as _,
    panic::{AssertUnwindSafe, catch_unwind},
    process, ptr, slice,
    sync::{
        Arc,
        atomic::{AtomicPtr, Ordering},
    },
};

use ipc::message::{
    CsError,
    evs::{Configuration, Event, Group},
};

use crate::{
    handles::HandleTable,
    instance::{DispatchMode, Instance, LocalMembership, Next},
};

/// `evs_ring_id`. The field `kind` uses the padding of corosync's structure.
#[repr(C)]
struct RingId {
    nodeid: c_uint,
    kind: c_uint,
    seq: u64,
}

/// `evs_group`.
#[derive(Clone, Copy)]
#[repr(C)]
pub(crate) struct EvsGroup {
    key: [u8; Group::BYTES],
}

/// `iovec`, as defined by POSIX.
#[derive(Clone, Copy)]
#[repr(C)]
pub(crate) struct IoVec {
    base: *const u8,
    len: usize,
}

// With "C-unwind", a C++ exception that leaves a callback aborts the program. With "C" it would be
// undefined behaviour.
type DeliverFn = unsafe extern "C-unwind" fn(u64, c_uint, *const c_void, usize);
type ConfchgFn = unsafe extern "C-unwind" fn(
    u64,
    *const c_uint,
    usize,
    *const c_uint,
    usize,
    *const c_uint,
    usize,
    *const RingId,
);

/// `evs_callbacks_t`.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
pub(crate) struct Callbacks {
    deliver: Option<DeliverFn>,
    confchg: Option<ConfchgFn>,
}

/// The value of a handle.
#[derive(Debug)]
struct Bound {
    instance: Instance,
    callbacks: Callbacks,
}

/// The handles of this process. The table is never freed, because a thread may use it while the
/// process exits.
static TABLE: AtomicPtr<Chained> = AtomicPtr::new(ptr::null_mut());

/// A table, and the table of the parent process that it replaced after a fork. The parent's locks
/// may be held by threads that do not exist here, so the old table is never used again.
struct Chained {
    table: HandleTable<Bound>,
    _of_parent: *const Chained,
}

fn table() -> &'static HandleTable<Bound> {
    let process = process::id();
    loop {
        let current = TABLE.load(Ordering::Acquire);
        // SAFETY: null, or created from a box below. After that it is only read, and never freed.
        let latest = unsafe { current.as_ref() };
        if let Some(chained) = latest.filter(|chained| chained.table.process() == process) {
            return &chained.table;
        }
        let fresh = Box::into_raw(Box::new(Chained {
            table: HandleTable::new(process),
            _of_parent: current,
        }));
        if TABLE
            .compare_exchange(current, fresh, Ordering::AcqRel, Ordering::Acquire)
            .is_err()
        {
            // SAFETY: created just above, and not shared with any other thread.
            drop(unsafe { Box::from_raw(fresh) });
        }
    }
}

/// Runs the body of a function. A panic becomes `CS_ERR_LIBRARY`.
fn guarded(body: impl FnOnce() -> CsError) -> c_int {
    // A panic leaves the value of a handle in a consistent state, so other calls may use it again.
    catch_unwind(AssertUnwindSafe(body)).unwrap_or(CsError::Library) as c_int
}

/// Runs the body with the value of the handle.
fn with(handle: u64, body: impl FnOnce(&Arc<Bound>) -> CsError) -> c_int {
    guarded(|| {
        table()
            .find(handle)
            .map_or(CsError::BadHandle, |bound| body(&bound))
    })
}

/// Runs a call that takes groups, with the value of the handle.
///
/// # Safety
/// `groups` is valid for reads of `entries` elements.
unsafe fn with_groups(
    handle: u64,
    groups: *const EvsGroup,
    entries: usize,
    call: fn(&Instance, Vec<Group>) -> CsError,
) -> c_int {
    with(handle, |bound| {
        // SAFETY: guaranteed by the caller.
        match unsafe { copy_groups(groups, entries) } {
            Ok(groups) => call(&bound.instance, groups),
            Err(error) => error,
        }
    })
}

/// evs_initialize(3)
///
/// # Safety
/// `handle` is null or valid for writes; `callbacks` is null or valid for reads.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn evs_initialize(
    handle: *mut u64,
    callbacks: *const Callbacks,
) -> c_int {
    guarded(|| {
        // SAFETY: the caller guarantees a valid pointer or null; the function pointers inside may
        // be null.
        let callbacks = unsafe { callbacks.as_ref() }.copied().unwrap_or_default();
        if handle.is_null() {
            return CsError::InvalidParam;
        }
        let instance = match Instance::connect() {
            Ok(instance) => instance,
            Err(error) => return error,
        };
        let Some(number) = table().insert(Bound {
            instance,
            callbacks,
        }) else {
            return CsError::NoResources;
        };
        // SAFETY: not null, so the caller guarantees that it is valid for writes.
        unsafe { handle.write(number) };
        CsError::Ok
    })
}

/// evs_finalize(3)
#[unsafe(no_mangle)]
pub(crate) extern "C" fn evs_finalize(handle: u64) -> c_int {
    guarded(|| match table().remove(handle) {
        Some(bound) => {
            bound.instance.finalize();
            CsError::Ok
        }
        None => CsError::BadHandle,
    })
}

/// evs_fd_get(3)
///
/// # Safety
/// `fd` is null or valid for writes.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn evs_fd_get(handle: u64, fd: *mut c_int) -> c_int {
    with(handle, |bound| {
        if fd.is_null() {
            return CsError::InvalidParam;
        }
        // SAFETY: not null, so the caller guarantees that it is valid for writes.
        unsafe { fd.write(bound.instance.fd().as_raw_fd()) };
        CsError::Ok
    })
}

/// evs_context_get(3)
///
/// # Safety
/// `context` is null or valid for writes.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn evs_context_get(handle: u64, context: *mut *mut c_void) -> c_int {
    with(handle, |bound| {
        if context.is_null() {
            return CsError::InvalidParam;
        }
        let address = bound.instance.context().load(Ordering::Acquire);
        // SAFETY: not null, so the caller guarantees that it is valid for writes.
        unsafe { context.write(ptr::with_exposed_provenance_mut(address)) };
        CsError::Ok
    })
}

/// evs_context_set(3)
#[unsafe(no_mangle)]
pub(crate) extern "C" fn evs_context_set(handle: u64, context: *mut c_void) -> c_int {
    with(handle, |bound| {
        bound
            .instance
            .context()
            .store(context.expose_provenance(), Ordering::Release);
        CsError::Ok
    })
}

/// evs_dispatch(3)
#[unsafe(no_mangle)]
pub(crate) extern "C" fn evs_dispatch(handle: u64, dispatch_types: c_int) -> c_int {
    with(handle, |bound| {
        let mode = match dispatch_types {
            DISPATCH_ONE | DISPATCH_BLOCKING => DispatchMode::Blocking,
            DISPATCH_ALL | DISPATCH_ONE_NONBLOCKING => DispatchMode::NonBlocking,
            _ => return CsError::InvalidParam,
        };
        loop {
            match bound.instance.next_event(mode) {
                Ok(Next::Event(event)) => bound.callbacks.tell(handle, &event),
                Ok(Next::Nothing) if dispatch_types == DISPATCH_ONE_NONBLOCKING => {
                    return CsError::TryAgain;
                }
                Ok(Next::Nothing | Next::Finalized) => return CsError::Ok,
                Err(error) => return error,
            }
            if matches!(dispatch_types, DISPATCH_ONE | DISPATCH_ONE_NONBLOCKING) {
                return CsError::Ok;
            }
        }
    })
}

/// evs_join(3)
///
/// # Safety
/// `groups` is valid for reads of `group_entries` elements.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn evs_join(
    handle: u64,
    groups: *const EvsGroup,
    group_entries: usize,
) -> c_int {
    // SAFETY: guaranteed by the caller.
    unsafe { with_groups(handle, groups, group_entries, Instance::join) }
}

/// evs_leave(3)
///
/// # Safety
/// `groups` is valid for reads of `group_entries` elements.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn evs_leave(
    handle: u64,
    groups: *const EvsGroup,
    group_entries: usize,
) -> c_int {
    // SAFETY: guaranteed by the caller.
    unsafe { with_groups(handle, groups, group_entries, Instance::leave) }
}

/// evs_mcast_joined(3)
///
/// # Safety
/// `iovec` is valid for reads of `iov_len` elements, and the buffers in it for reads of their
/// lengths.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn evs_mcast_joined(
    handle: u64,
    guarantee: c_uint,
    iovec: *const IoVec,
    iov_len: c_uint,
) -> c_int {
    with(handle, |bound| {
        // SAFETY: guaranteed by the caller. The buffers are used only during this call.
        match unsafe { pieces(iovec, iov_len) } {
            Ok(pieces) => bound.instance.multicast(guarantee, None, &pieces),
            Err(error) => error,
        }
    })
}

/// evs_mcast_groups(3)
///
/// # Safety
/// `groups` and `iovec` are valid for reads of `group_entries` and `iov_len` elements. The buffers
/// in `iovec` are valid for reads of their lengths.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn evs_mcast_groups(
    handle: u64,
    guarantee: c_uint,
    groups: *const EvsGroup,
    group_entries: usize,
    iovec: *const IoVec,
    iov_len: c_uint,
) -> c_int {
    with(handle, |bound| {
        // SAFETY: guaranteed by the caller.
        let groups = match unsafe { copy_groups(groups, group_entries) } {
            Ok(groups) => groups,
            Err(error) => return error,
        };
        // SAFETY: guaranteed by the caller. The buffers are used only during this call.
        match unsafe { pieces(iovec, iov_len) } {
            Ok(pieces) => bound.instance.multicast(guarantee, Some(&groups), &pieces),
            Err(error) => error,
        }
    })
}

/// evs_membership_get(3)
///
/// # Safety
/// Each pointer is null or valid for writes. `member_list_entries` is also valid for reads, and
/// `member_list` has room for the number of elements that it gives.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn evs_membership_get(
    handle: u64,
    local_nodeid: *mut c_uint,
    member_list: *mut c_uint,
    member_list_entries: *mut usize,
) -> c_int {
    with(handle, |bound| {
        if !member_list.is_null() && member_list_entries.is_null() {
            return CsError::InvalidParam;
        }
        let LocalMembership { local, members } = match bound.instance.membership() {
            Ok(membership) => membership,
            Err(error) => return error,
        };
        if !local_nodeid.is_null() {
            // SAFETY: not null, so the caller guarantees that it is valid for writes.
            unsafe { local_nodeid.write(local) };
        }
        let mut entries = members.len();
        if !member_list.is_null() {
            // SAFETY: not null, as checked above, so the caller guarantees that it is valid for
            // reads.
            entries = entries.min(unsafe { member_list_entries.read() });
            // SAFETY: the caller guarantees room for `entries` elements. The source is our own
            // list, which has at least as many.
            unsafe { member_list.copy_from_nonoverlapping(members.as_ptr(), entries) };
        }
        if !member_list_entries.is_null() {
            // SAFETY: not null, so the caller guarantees that it is valid for writes.
            unsafe { member_list_entries.write(entries) };
        }
        CsError::Ok
    })
}

impl Callbacks {
    /// Calls the program's callback for an event. No lock is held, so the callback may use its own
    /// handle.
    fn tell(&self, handle: u64, event: &Event) {
        match event {
            Event::Deliver { nodeid, message } => {
                let Some(deliver) = self.deliver else { return };
                // Programs cast the message to their own structures, which need alignment.
                if message.as_ptr().cast::<u64>().is_aligned() {
                    // SAFETY: the program registered this function with the declared arguments. The
                    // message lives until it returns.
                    unsafe { deliver(handle, *nodeid, message.as_ptr().cast(), message.len()) };
                } else {
                    let mut words = vec![0_u64; message.len().div_ceil(size_of::<u64>())];
                    // SAFETY: copies `message.len()` bytes into a new buffer that has room for
                    // them.
                    unsafe {
                        words
                            .as_mut_ptr()
                            .cast::<u8>()
                            .copy_from_nonoverlapping(message.as_ptr(), message.len());
                    }
                    // SAFETY: as above.
                    unsafe { deliver(handle, *nodeid, words.as_ptr().cast(), message.len()) };
                }
            }
            Event::Configuration(Configuration {
                kind,
                ring,
                members,
                left,
                joined,
            }) => {
                let Some(confchg) = self.confchg else { return };
                let ring = RingId {
                    nodeid: ring.nodeid,
                    kind: *kind as c_uint,
                    seq: ring.seq,
                };
                // SAFETY: the program registered this function with the declared arguments. The
                // lists and `ring` live until it returns.
                unsafe {
                    confchg(
                        handle,
                        members.as_ptr(),
                        members.len(),
                        left.as_ptr(),
                        left.len(),
                        joined.as_ptr(),
                        joined.len(),
                        &raw const ring,
                    );
                }
            }
        }
    }
}

/// # Safety
/// `groups` is valid for reads of `entries` elements, if `entries` is at most [`GROUPS_MAX`].
unsafe fn copy_groups(groups: *const EvsGroup, entries: usize) -> Result<Vec<Group>, CsError> {
    if entries == 0 {
        return Ok(Vec::new());
    }
    if groups.is_null() {
        return Err(CsError::InvalidParam);
    }
    if entries > GROUPS_MAX {
        return Err(CsError::TooManyGroups);
    }
    // SAFETY: not null. The caller guarantees the number of elements, and bytes need no alignment.
    let groups = unsafe { slice::from_raw_parts(groups, entries) };
    Ok(groups.iter().map(|group| Group(group.key)).collect())
}

/// # Safety
/// `iovec` is valid for reads of `entries` elements. The buffers in it are valid for reads of their
/// lengths, as long as the result is used.
unsafe fn pieces<'a>(iovec: *const IoVec, entries: c_uint) -> Result<Vec<&'a [u8]>, CsError> {
    if entries == 0 {
        return Ok(Vec::new());
    }
    if iovec.is_null() {
        return Err(CsError::InvalidParam);
    }
    let mut pieces = Vec::new();
    for entry in 0..entries as usize {
        // SAFETY: not null, and the caller guarantees the number of elements.
        let IoVec { base, len } = unsafe { iovec.add(entry).read() };
        match len {
            0 => {}
            _ if base.is_null() => return Err(CsError::InvalidParam),
            // No object can be larger than this, so the caller's guarantee cannot hold.
            len if len > isize::MAX as usize => return Err(CsError::TooBig),
            // SAFETY: not null, and the caller guarantees the length.
            len => pieces.push(unsafe { slice::from_raw_parts(base, len) }),
        }
    }
    Ok(pieces)
}

/// Maximum number of groups that a connection can join. A longer list is refused before it is read.
const GROUPS_MAX: usize = 1024;

// The values of `cs_dispatch_flags_t`.
const DISPATCH_ONE: c_int = 1;
const DISPATCH_ALL: c_int = 2;
const DISPATCH_BLOCKING: c_int = 3;
const DISPATCH_ONE_NONBLOCKING: c_int = 4;
