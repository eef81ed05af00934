//! Protection against a peer that truncates a file that this process has mapped.
//!
//! Access beyond the end of a mapped file raises SIGBUS. Each process that may write to a file may
//! also truncate it. Each mapping is therefore listed here. If a mapping faults, a signal handler
//! replaces it with zeros, marks it as broken, and the access continues. The owner of the mapping
//! checks the mark after each use and closes the peer's connection. A SIGBUS at any other address
//! goes to the handler that was installed before.
//!
//! Signal handlers belong to the process, and so do the two statics here. They hold no state of a
//! node.

use std::{
    ffi::{c_int, c_void},
    io, ptr,
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use rustix::mm::{MapFlags, ProtFlags};

/// A mapping's entry in the list. The entry must be retired before the mapping is unmapped.
#[derive(Debug)]
pub(super) struct Listed(&'static Entry);

impl Listed {
    /// Lists the pages `start..end`, so that a fault there breaks only this mapping.
    ///
    /// # Errors
    /// `ENOMEM` if [`ENTRIES`] mappings are already listed.
    pub(super) fn new(start: usize, end: usize) -> io::Result<Self> {
        install()?;
        let free = |entry: &&Entry| {
            entry
                .taken
                .compare_exchange(false, true, Ordering::AcqRel, Ordering::Relaxed)
                .is_ok()
        };
        let entry = LIST.iter().find(free).ok_or(io::ErrorKind::OutOfMemory)?;
        entry.broken.store(false, Ordering::Relaxed);
        entry.end.store(end, Ordering::Relaxed);
        entry.start.store(start, Ordering::Release);
        Ok(Self(entry))
    }

    /// Whether the file was truncated. If it was, all data read since then is invalid.
    pub(super) fn is_broken(&self) -> bool {
        self.0.broken.load(Ordering::Acquire)
    }

    /// Takes the mapping out of the list: a later fault at these addresses is not handled here. The
    /// mapping must no longer be in use.
    pub(super) fn retire(&self) {
        self.0.start.store(0, Ordering::Release);
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.retire();
        self.0.taken.store(false, Ordering::Release);
    }
}

#[derive(Debug)]
struct Entry {
    taken: AtomicBool,
    /// 0 while the entry is inactive.
    start: AtomicUsize,
    end: AtomicUsize,
    broken: AtomicBool,
}

/// Limit on the mappings of one process.
const ENTRIES: usize = 4096;

static LIST: [Entry; ENTRIES] = [const {
    Entry {
        taken: AtomicBool::new(false),
        start: AtomicUsize::new(0),
        end: AtomicUsize::new(0),
        broken: AtomicBool::new(false),
    }
}; ENTRIES];

/// The SIGBUS action that was installed before ours.
static BEFORE: OnceLock<libc::sigaction> = OnceLock::new();

fn install() -> io::Result<()> {
    static INSTALLED: OnceLock<Result<(), i32>> = OnceLock::new();
    INSTALLED
        .get_or_init(|| {
            let failure = || {
                io::Error::last_os_error()
                    .raw_os_error()
                    .unwrap_or(libc::EINVAL)
            };
            let before = current_action().ok_or_else(failure)?;
            // `BEFORE` must be set before the handler can run.
            BEFORE.get_or_init(|| before);
            let mut action = before;
            action.sa_sigaction = on_sigbus as *const () as usize;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            set_action(&action).then_some(()).ok_or_else(failure)
        })
        .map_err(io::Error::from_raw_os_error)
}

fn current_action() -> Option<libc::sigaction> {
    let mut action = std::mem::MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: with a null new action, the call only reads the current one. `action` has room for
    // it.
    let asked = unsafe { libc::sigaction(libc::SIGBUS, ptr::null(), action.as_mut_ptr()) };
    // SAFETY: zeros are a valid `sigaction`, and the call has filled it in when it succeeded.
    (asked == 0).then(|| unsafe { action.assume_init() })
}

fn set_action(action: &libc::sigaction) -> bool {
    // SAFETY: `action` names either `on_sigbus`, which is async-signal-safe, or the handler that
    // was in force before.
    unsafe { libc::sigaction(libc::SIGBUS, action, ptr::null_mut()) == 0 }
}

/// Runs in the thread that faulted, at any point of its code. Only atomics and system calls that
/// leave `errno` unchanged are allowed here.
extern "C" fn on_sigbus(signal: c_int, info: *mut libc::siginfo_t, context: *mut c_void) {
    // SAFETY: the kernel passes a valid `siginfo_t` to a handler with SA_SIGINFO, and SIGBUS has an
    // address.
    let address = unsafe { (*info).si_addr() } as usize;
    if !LIST.iter().any(|entry| replace(entry, address)) {
        pass_on(signal, info, context);
    }
}

/// Replaces the entry's mapping with zeros if the address is in it.
fn replace(entry: &Entry, address: usize) -> bool {
    let start = entry.start.load(Ordering::Acquire);
    let end = entry.end.load(Ordering::Relaxed);
    if start == 0 || !(start..end).contains(&address) {
        return false;
    }
    entry.broken.store(true, Ordering::Release);
    // SAFETY: `start..end` is a mapping of ours. The thread is using it, so its owner has not
    // unmapped it. All access to it goes through raw pointers and atomics.
    let replaced = unsafe {
        rustix::mm::mmap_anonymous(
            ptr::with_exposed_provenance_mut(start),
            end - start,
            ProtFlags::READ | ProtFlags::WRITE,
            MapFlags::PRIVATE | MapFlags::FIXED | MapFlags::NORESERVE,
        )
    };
    replaced.is_ok()
}

fn pass_on(signal: c_int, info: *mut libc::siginfo_t, context: *mut c_void) {
    let before = BEFORE
        .get()
        .filter(|action| ![libc::SIG_DFL, libc::SIG_IGN].contains(&action.sa_sigaction));
    let Some(before) = before else {
        // SAFETY: zeros are a valid `sigaction` and mean the default action.
        set_action(&unsafe { std::mem::zeroed() });
        // SAFETY: `raise` may be called in a handler. The signal is delivered when this handler
        // returns, even if no further access would raise it again.
        unsafe { libc::raise(signal) };
        return;
    };
    if before.sa_flags & libc::SA_SIGINFO != 0 {
        type Handler = extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void);
        // SAFETY: a handler registered with SA_SIGINFO has this signature.
        let handler = unsafe { std::mem::transmute::<usize, Handler>(before.sa_sigaction) };
        handler(signal, info, context);
    } else {
        // SAFETY: a handler registered without SA_SIGINFO has this signature.
        let handler =
            unsafe { std::mem::transmute::<usize, extern "C" fn(c_int)>(before.sa_sigaction) };
        handler(signal);
    }
}
