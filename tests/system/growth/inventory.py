"""Everything that a user can call, and what of it has no case."""

import functools
import re
import subprocess

from system.kit.programs import QUORATE, TESTS


def _names(prefix: str, names: str) -> set[str]:
    return {prefix + name.strip() for name in names.split(",")}


# Their input has no size.
SIZELESS = {
    *_names("quorate ", "completions, crds, digest, init, man, whoami"),
    *_names("quorate context ", "add, list, remove, use"),
    *_names("shell ", "addauth, close, connect, exit, help, history, printwatches, quit, redo, version"),
    *_names("/commands/", "environment, get_trace_mask, set_trace_mask, system_properties"),
    *_names("word ", "envi, gtmk, stmk"),
    *_names("/", "livez, startupz, v1/token-file"),
    "console about",
    # These depend only on the few members.
    *_names("quorate member ", "add, list, promote, remove, transfer"),
    *_names("", "quorate reconfig, shell config, /commands/leader, /v1/transfer"),
    *_names("quorate kubectl ", "recover, replace-volume, rollout approve, rollout restart, transfer"),
}
# Their input has a size, but they have no case of their own. A name includes its subcommands.
UNMEASURED = {
    "they are measured by their calls": _names("quorate ", "console, kubectl console"),
    "they are measured as `quorate promote`": {"quorate kubectl promote", "/commands/promote"},
    "they only start servers, or load them": _names("quorate ", "bench, local"),
    "it ends the service, at the pace that the caller asks for": {"/v1/drain"},
}


def _find(pattern: str, path: str) -> list:
    found = re.findall(pattern, (TESTS.parent / path).read_text(), re.MULTILINE)
    assert found, f"{path} has nothing like {pattern}"
    return found


@functools.cache
def commands() -> set[str]:
    """Returns the commands of the help, and the subcommands of its generated reference."""
    text = subprocess.check_output([QUORATE, "help", "--all"], text=True)
    names = {f"quorate {name}" for name in re.findall(r"^  (\w[\w-]*)  ", text, re.MULTILINE)}
    names |= set(_find(r"^#+ (quorate .+)", "docs/reference/commands.md"))
    return names - set(
        _find(r"^Usage: (quorate [a-z -]+?) (?:\[OPTIONS\] )?<COMMAND>$", "docs/reference/commands.md")
    )


def command_of(arguments: str) -> str:
    return max((name for name in commands() if f"quorate {arguments} ".startswith(f"{name} ")), key=len)


@functools.cache
def keeper_operations() -> dict[str, int]:
    return {name: int(code) for name, code in _find(r"^ +(\w+) = (5\d\d),", "src/proto/keeper.rs")}


def subjects(admin_index: str) -> set[str]:
    """Returns all names. `admin_index` is the reply to `GET /commands`. Only the source lists the rest."""
    table = "src/cli/commands/shell/command_table.rs"
    in_shell = _find(r'(?:Verb::\w+,\s*\[\s*|^ +name: )"(\w+)"', table)
    # The program takes most of them directly. Its `history` is another command.
    only_in_shell = [name for name in in_shell if f"quorate {name}" not in commands() or name == "history"]
    arms = _find(r'^ {12}("[\w" |-]+") (?:if .*)?=>', "src/cli/commands/console/api.rs")
    return {
        *commands(),
        *(f"shell {name}" for name in only_in_shell),
        *re.findall(r'href="(.+?)"', admin_index),
        *_find(r'"(/(?!commands)[a-z][\w/-]+)"(?=.*(?:=>|\|)|\)$)', "src/server/net/admin/http.rs"),
        *_find(r'ROUTE: &str = "(.+)"', "src/server/net/admin/tenants.rs"),
        *(f"word {name}" for name in _find(r'^ +\w+ = "(\w{4})",', "src/server/net/client/four_letter.rs")),
        *(f"console {name}" for arm in arms for name in re.findall(r"[\w-]+", arm)),
        *(f"keeper {name}" for name in keeper_operations()),
    }
