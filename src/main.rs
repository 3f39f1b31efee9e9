//! The program `quorate`: runs the command line, and links the allocator.

use std::alloc::GlobalAlloc;
use std::ffi::{c_int, c_long};
use std::process::ExitCode;

/// A reference that links mimalloc, which on Linux replaces the C library's `malloc`, and so also Rust's default allocator.
/// It suits writes, which make many small allocations in several threads. It is not declared as `#[global_allocator]`,
/// because a znode that needs 320 bytes would then occupy 384.
#[used]
static ALLOCATOR: &(dyn GlobalAlloc + Sync) = &mimalloc::MiMalloc;

/// The release of mimalloc whose `mimalloc.h` gives `mi_option_page_max_reclaim` this number.
const MIMALLOC_VERSION: c_int = 30_703;
const OPTION_PAGE_MAX_RECLAIM: c_int = 41;
/// Number of pages of one block size beyond which a thread takes no further one back when it frees a block.
const RECLAIMED_PAGES_MAX: c_long = 2;

fn main() -> ExitCode {
    limit_reclaimed_pages();
    quorate_cli::main()
}

/// Leaves pages with holes to all threads. By default they return to the thread that filled them. No other one can then
/// use or free them, and the event loop moves between threads.
#[allow(unsafe_code)]
fn limit_reclaimed_pages() {
    unsafe extern "C" {
        safe fn mi_version() -> c_int;
        fn mi_option_set_default(option: c_int, value: c_long);
    }

    debug_assert_eq!(
        mi_version(),
        MIMALLOC_VERSION,
        "check the option's number, and the page sizes in tree/repack.rs"
    );
    if mi_version() == MIMALLOC_VERSION {
        // SAFETY: the call stores one number, and no other thread exists yet that could read it.
        unsafe { mi_option_set_default(OPTION_PAGE_MAX_RECLAIM, RECLAIMED_PAGES_MAX) };
    }
}
