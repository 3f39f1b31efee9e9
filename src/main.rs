//! The program `quorate`: runs the command line, and links the allocator.

use std::alloc::GlobalAlloc;
use std::ffi::c_long;
use std::process::ExitCode;

use mimalloc::sys::{mi_option_arena_purge_mult, mi_option_page_max_reclaim};

/// A reference that links mimalloc, which on Linux replaces the C library's `malloc`, and so also Rust's default allocator.
/// It suits writes, which make many small allocations in several threads. It is not declared as `#[global_allocator]`,
/// because a znode that needs 320 bytes would then occupy 384.
#[used]
static ALLOCATOR: &(dyn GlobalAlloc + Sync) = &mimalloc::MiMalloc;

/// The release of mimalloc whose page sizes `tree/repack.rs` has.
const MIMALLOC_VERSION: u32 = 30_703;
/// Number of pages of one block size beyond which a thread takes no further one back when it frees a block.
const RECLAIMED_PAGES_MAX: c_long = 2;

fn main() -> ExitCode {
    configure_allocator();
    quorate_cli::main()
}

fn configure_allocator() {
    debug_assert_eq!(mimalloc::version(), MIMALLOC_VERSION, "check the page sizes in tree/repack.rs");

    // Pages with holes are left to all threads. By default they return to the thread that filled them. No other one can then
    // use or free them, and the event loop moves between threads.
    mimalloc::option_set(mi_option_page_max_reclaim, RECLAIMED_PAGES_MAX);

    // Freed memory may go back to the system after one second instead of four.
    mimalloc::option_set(mi_option_arena_purge_mult, 1);
    quorate_server::set_trim_hook(|| mimalloc::collect(false));
}
