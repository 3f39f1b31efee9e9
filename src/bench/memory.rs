//! The memory of a process on this machine.
//!
//! See also: the processes of a comparison (`compare::product`).

use anyhow::Context as _;

/// Resident memory of a process, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    pub resident: u64,
    /// The maximum since the process started.
    pub peak: u64,
    /// The part that no file backs, if the kernel reports it.
    pub private: Option<u64>,
}

impl Memory {
    /// Reads the current values of a process.
    pub fn of(pid: u32) -> anyhow::Result<Memory> {
        let path = format!("/proc/{pid}/status");
        let text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
        let bytes = |key: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':'));
            let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
            kib.map(|kib| kib * 1_024).with_context(|| format!("cannot find {key} in {path}"))
        };
        Ok(Memory { resident: bytes("VmRSS")?, peak: bytes("VmHWM")?, private: bytes("RssAnon").ok() })
    }
}

/// Converts bytes to MiB.
pub fn to_mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
