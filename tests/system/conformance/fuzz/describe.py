"""Describes steps, replies and differences as text."""

import functools
import itertools
import json

to_json = functools.partial(json.dumps, default=str, ensure_ascii=False)


def describe(steps, difference):
    index, reference, target, _ = difference
    lines = [f"{i:8} S{step['s']} {describe_step(step)}" for i, step in enumerate(steps[: index + 1])][-60:]
    lines += ["  Apache ZooKeeper replied:", *describe_frames(reference)]
    lines += ["  the target replied:", *describe_frames(target)]
    return "\n".join([describe_difference(reference, target), *lines])


def describe_request(op, arguments):
    if isinstance(op, int):
        return f"type {op}"
    if op in ("multi", "multiRead"):
        return f"{op}[{'; '.join(describe_request(*request) for request in arguments['ops'])}]"
    return op + "(" + ", ".join(f"{name}={json.dumps(value)}" for name, value in arguments.items()) + ")"


def describe_step(step):
    if step["k"] == "op":
        return describe_request(step["op"], step["a"])
    if step["k"] == "pipe":
        return "pipelined: " + " | ".join(describe_request(*request) for request in step["ops"])
    return step["k"] + " " + json.dumps({key: value for key, value in step.items() if key not in ("s", "k")})


def describe_frames(frames):
    if "tree" in frames:
        return [to_json(frames)]
    return [
        f"      session {i}: {to_json(f)}" for i in sorted(frames) for f in frames[i] if f["is"] != "ping"
    ]


def describe_difference(reference, target):
    """Returns the first frame that differs, as `reference <> target`."""
    for i in sorted({*reference, *target} - {"tree"}):
        for number, (a, b) in enumerate(itertools.zip_longest(reference.get(i, []), target.get(i, []))):
            if a == b:
                continue
            text = f"{to_json(a)} <> {to_json(b)}"
            if a and b and a["is"] == b["is"]:
                keys = [key for key in sorted(a | b) if a.get(key) != b.get(key)]
                text = "; ".join(f"{key}: {to_json(a.get(key))} <> {to_json(b.get(key))}" for key in keys)
            return f"session {i}, frame {number}: {text}"
    return "the trees differ"
