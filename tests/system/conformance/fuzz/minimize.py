"""Shrinks the steps of a failed seed, as long as the servers still differ."""

# Each run starts both servers again.
RUNS_MAX = 40


def paths_of(x):
    """Returns every path that a step or a reply mentions."""
    if isinstance(x, dict):
        return {q for v in x.values() for q in paths_of(v)}
    if isinstance(x, (list, tuple)):
        return {q for v in x for q in paths_of(v)}
    return {x} if isinstance(x, str) and x.startswith("/") else set()


def related(st, ps):
    mine = paths_of(st)
    return not mine or any(
        a == b or a.startswith(b.rstrip("/") + "/") or b.startswith(a.rstrip("/") + "/")
        for a in mine
        for b in ps
        if len(a) > 1 and len(b) > 1
    )


def simpler(steps):
    """Yields the steps with one request less in a pipeline or a multi."""
    for i, st in enumerate(steps):
        if st["k"] == "pipe":
            for j in range(len(st["ops"])):
                ops = st["ops"][:j] + st["ops"][j + 1 :]
                new = (
                    dict(st, ops=ops)
                    if len(ops) > 1
                    else {"k": "op", "s": st["s"], "op": ops[0][0], "a": ops[0][1]}
                )
                yield [*steps[:i], new, *steps[i + 1 :]]
        elif st["k"] == "op" and st["op"] in ("multi", "multiRead") and len(st["a"]["ops"]) > 1:
            for j in range(len(st["a"]["ops"])):
                ops = st["a"]["ops"][:j] + st["a"]["ops"][j + 1 :]
                yield [*steps[:i], dict(st, a=dict(st["a"], ops=ops)), *steps[i + 1 :]]


def minimize(steps, replies, first_difference):
    """Returns the fewest steps. `first_difference(steps)` runs them, and returns an index or None."""
    runs = 0

    def spent():
        return runs >= RUNS_MAX

    def differs(t):
        nonlocal runs
        runs += 1
        index = first_difference(t)
        return None if index is None else t[: index + 1]

    # Large cuts first: only the last few steps, or those about the same paths.
    ps = paths_of(steps[-1]) | paths_of(replies)
    near = [st for st in steps if related(st, ps)]
    k = 1
    found = None
    while not spent() and found is None and k < len(steps):
        for t in (steps[-k:], near[-k:]):
            if found is None and t:
                found = differs(t)
        k *= 3
    if found is None and len(near) < len(steps) and not spent():
        found = differs(near)
    steps = found or steps

    # Then remove ever smaller slices.
    n = 2
    while len(steps) > 1 and not spent():
        size = max(1, len(steps) // n)
        for i in range(0, len(steps), size):
            t = steps[:i] + steps[i + size :]
            t = differs(t) if t else None
            if t:
                steps = t
                n = max(2, n - 1)
                break
            if spent():
                break
        else:
            if size == 1:
                break
            n = min(len(steps), n * 2)

    # Then single requests within steps.
    again = True
    while again and not spent():
        again = False
        for t in simpler(steps):
            if spent():
                break
            t = differs(t)
            if t:
                steps, again = t, True
                break
    return steps
