"""Reads whole trees with kazoo, and compares them."""
from kazoo.exceptions import NoNodeError


def dump(c):
    """Returns {path: (data, ACL, stat)} of the whole tree."""
    out, todo = {}, ["/"]
    while todo:
        p = todo.pop()
        try:
            data, stat = c.get(p)
            acl, _ = c.get_acls(p)
        except NoNodeError:
            continue
        todo += [p.rstrip("/") + "/" + x for x in c.get_children(p)]
        if p != "/zookeeper/config":
            out[p] = (data, sorted((a.perms, a.id.scheme, a.id.id) for a in acl), tuple(stat))
    return out


def compare(before, after, what):
    for p in sorted(set(before) | set(after)):
        if before.get(p) != after.get(p):
            raise AssertionError("%s: %s was %r and is %r" % (what, p, before.get(p), after.get(p)))
