"""Describes steps, replies and differences as text."""
import json


def describe_step(st):
    s = "S%d " % st["s"]
    k = st["k"]

    def one(op, a):
        if op in ("multi", "multiRead"):
            return "%s[%s]" % (op, "; ".join(one(o, x) if isinstance(o, str) else "type %d" % o for o, x in a["ops"]))
        return op + "(" + ", ".join("%s=%s" % (n, json.dumps(v)) for n, v in a.items()) + ")"
    if k == "op":
        return s + one(st["op"], st["a"])
    if k == "pipe":
        return s + "pipelined: " + " | ".join(one(o, a) for o, a in st["ops"])
    return s + k + " " + json.dumps({x: v for x, v in st.items() if x not in ("s", "k")})


def describe_frames(o):
    out = []
    if "tree" in o:
        return json.dumps(o, default=str, ensure_ascii=False)
    for i in sorted(o):
        for f in o[i]:
            if f["is"] == "ping":
                continue
            out.append("      session %s: %s" % (i, json.dumps(f, default=str, ensure_ascii=False)))
    return "\n".join(out)


def describe_difference(a, b):
    """Returns the first frame that differs, as `reference <> target`."""
    if "tree" not in a:
        for i in sorted(set(a) | set(b), key=str):
            x, y = a.get(i, []), b.get(i, [])
            for k in range(max(len(x), len(y))):
                p = x[k] if k < len(x) else None
                q = y[k] if k < len(y) else None
                if p != q:
                    if isinstance(p, dict) and isinstance(q, dict) and p.get("is") == q.get("is"):
                        keys = [n for n in sorted(set(p) | set(q)) if p.get(n) != q.get(n)]
                        return "session %s, frame %d: %s" % (i, k, "; ".join(
                            "%s: %s <> %s" % (n, json.dumps(p.get(n), default=str), json.dumps(q.get(n), default=str)) for n in keys))
                    return "session %s, frame %d: %s <> %s" % (i, k, json.dumps(p, default=str), json.dumps(q, default=str))
    return "the trees differ"
