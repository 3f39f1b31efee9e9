name: setup
description: Installs Go and micromamba, the two programs that tests/run cannot install on Debian 12, and enables memory limits.
runs:
  using: composite
  steps:
    # The checkout belongs to another user than the container's root.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    # A cgroup of version 2 can limit the memory of its children only if it has no processes itself.
    - run: |
        mkdir /sys/fs/cgroup/job
        mapfile -t processes </sys/fs/cgroup/cgroup.procs
        for process in "${processes[@]}"; do echo "$process" >/sys/fs/cgroup/job/cgroup.procs || true; done
        echo +memory >/sys/fs/cgroup/cgroup.subtree_control
      shell: bash
    - run: rustup component add clippy rustfmt
      shell: bash
    - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
      with:
        go-version-file: tests/e2e/cluster/controlplane/go.mod
        cache-dependency-path: tests/e2e/cluster/controlplane/go.sum
    - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
