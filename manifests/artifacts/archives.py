"""Archives that depend only on their files: no owner, time or order of this machine goes into them.

Files are a dictionary from names to pairs of content and mode. A directory has no content.
"""

import gzip
import io
import tarfile


def tar(files, time=0):
    """A tar of files. The content of a directory is None, and that of a link its target as text."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        for name, (content, mode) in files.items():
            entry = tarfile.TarInfo(name)
            entry.mode, entry.mtime = mode, time
            if content is None:
                entry.type = tarfile.DIRTYPE
                archive.addfile(entry)
            elif isinstance(content, str):
                entry.type, entry.linkname = tarfile.SYMTYPE, content
                archive.addfile(entry)
            else:
                entry.size = len(content)
                archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


def compress(content):
    """Content in gzip's format."""
    # Not `gzip.compress`, whose header depends on Python's version.
    buffer = io.BytesIO()
    with gzip.GzipFile(fileobj=buffer, mode="wb", compresslevel=6, mtime=0) as file:
        file.write(content)
    return buffer.getvalue()


def with_directories(files):
    """The files in the order of their names, each after the directories above it."""
    found = {}
    for name in sorted(files):
        parts = name.split("/")
        for depth in range(1, len(parts)):
            found.setdefault("/".join(parts[:depth]), (None, 0o755))
        found[name] = files[name]
    return found


def ar(members, time):
    """An archive as `ar` writes it, from names and contents."""
    archive = b"!<arch>\n"
    for name, content in members.items():
        archive += f"{name:<16}{time:<12}{0:<6}{0:<6}{'100644':<8}{len(content):<10}`\n".encode()
        archive += content + b"\n" * (len(content) % 2)
    return archive
