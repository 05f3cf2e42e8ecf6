"""The one rule that hides passwords and tokens in pages and on the terminal.

Secrets must be hidden before a text is truncated or wrapped, since a part of a secret cannot be recognized.
So reports/words.py calls `hide` for every text that it shows or shortens.
docs/application/ci.md states the rule for users.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from pathlib import Path
from urllib.parse import quote

from crosswind._secret_words import AMBIGUOUS, CERTAIN, OF_FIELDS, OF_TABLES

HIDDEN = "***"

_NAME = rf"(?:{CERTAIN}|(?P<ambiguous>{AMBIGUOUS}))[\w-]{{0,30}}+"
_VALUE = r"""(?:b?\\?"(?P<double>[^"\n]*)|b?\\?'(?P<single>[^'\n]*)|(?P<bare>[^\s&"']*[^\s&"',;)}\]]))"""
# What may stand between a name and its value: spaces, or the end of a line if the next line holds only a value. A
# quoted value may also follow the prefix of a log's line.
_GAP = (
    r"[ \t]*+(?:\r?\n[ \t]*+"
    r"""(?:(?=b?\\?["']|\S*[^\s:][ \t\r]*(?:\n|$))|[^\n"']{1,80}+(?="[^"\n]*",?\r?(?:\n|$))))?"""
)
_KEY = r"[A-Z ]{0,20}PRIVATE KEY(?: BLOCK)?-----"
_KEY_LINE = r"(?:[^\n]*[a-z\d+/=]{40}|[ \t]*[\w+/=]+)\r?(?=\n|$)"
# In each pattern, the last group that matched is the secret.
_PATTERNS = [
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        # A private key: whole, without its end, or without its beginning.
        rf"-----BEGIN {_KEY}((?>(?!-----)[\s\S]){{0,20000}}+(?=-----END)|[^-\n]*(?:\n{_KEY_LINE})*)",
        rf"(?m)^((?>[ \t]*+[\w+/=]++\r?\n){{1,200}}+)[ \t]*-----END {_KEY}",
        # A block of YAML.
        rf"{_NAME}: *[|>][-+]? *\r?\n((?P<indent>[ \t]++)[^\n]*(?:\n(?P=indent)[^\n]*)*)",
        r"://[^\s:/@]{0,200}:([^\s/]{1,500})@",
        r"\bbearer +([\w.~+/=-]{4,})",
        r"""(?:authorization|cookie)["']?(?::(?!:)|[=,]) *b?["']?([^\n"']+)""",
        r"""\bauth=\(["'][^"'\n]{0,200}["'], *["']([^"'\n]+)""",
        rf"""{_NAME}\\?["']? ?(?::(?!:)|=(?!=)){_GAP}{_VALUE}""",
        rf"--[\w-]{{0,30}}?{_NAME} +(?!--){_VALUE}",
        rf"(?:requirepass|masterauth|identified by|password(?= ')) +{_VALUE}",
        r"""(?-i:["']AUTH["'],?|\bAUTH) ++(?!->|→|#\d|\(\d)([^\n]+)""",  # but not the name of an exchange
        r"[?&](?P<ambiguous>key|sig|code)=([^\s&\"']+)",
        r"(?-i:\b(eyJ[\w.-]{20,}|(?:[sr]k_(?:live|test)_|gh[pousr]_|xox[a-z]-|sk-|AKIA)[\w-]{8,}))",
    )
]
# An element of XML with its text, which may be cut off. Then an element that an attribute names.
# In Python 3.11.2, a possessive repeat keeps a part of its failed last round unless its group is atomic.
_XML_TEXT = r"((?><!\[CDATA\[.*?(?:\]\]>|\Z)|[^<])++)(?=<\\?/|\Z)"
_ELEMENTS = [
    re.compile(pattern, re.DOTALL)
    for pattern in (
        rf"<([\w:.-]++)(?:\s[^<>]*+)?(?<!/)>{_XML_TEXT}",
        rf"""<[\w:]++ (?:name|key)=\\?["']([\w.-]++)\\?["'](?: value=\\?["']([^"']+)|>{_XML_TEXT})""",
    )
]
# Other programs have -u and -b too, so these flags count only after the name of an HTTP client.
_CLIENT = re.compile(r"\b(?:curl|https?|xh) (?:\\\n|.)*")
_QUOTE = r"""(?P<quote>'"'"'|'\\''|\\?["'])?"""
_ARGUMENT = r"""((?(quote)(?:(?!(?P=quote)(?![^\s;|&)'"]|"'"')).)+|(?:\\.|"[^"]*"|'[^'\s][^']*'|[^\s'"])+))"""
_FLAGS = [
    re.compile(pattern)
    for pattern in (
        rf"\s(?:-[fsSkLviIgG]*[uUa] *|--(?:proxy-)?user[ =]+){_QUOTE}(?:[^\s:]*:(?![\s'\"]*(?:\s|$)))?{_ARGUMENT}",
        rf"\s(?:-[fsSkLviIgG]*b *|--cookie[ =]+){_QUOTE}(?=[^\s=]+=){_ARGUMENT}",  # without =, it names a file
    )
]
_FIELD = re.compile(rf"{CERTAIN}|{OF_FIELDS}")
_AMBIGUOUS_FIELD = re.compile(AMBIGUOUS)
_TABLE = re.compile(OF_TABLES, re.IGNORECASE)
_PLAIN = re.compile(r"-?\d{1,4}|true|false|\{\}|\[\]|")
# A colon also separates the parts of a finding's name, as in "serial:POST /new-password:users".
_FINDING = re.compile(r"\b(?:acknowledged|refused|atomic|serial|alive):(?:\S[^\n=\"'{]*)?\Z")
_ROUTE = re.compile(r"\b[A-Z]{3,7} /[\w/*.-]*: \Z")
# The rest of "password = client.get(key)" in a line of code. It has names only, so it holds no secret.
_METHOD_CALL = re.compile(r"(?<= = )[a-z_]+(?:\.[a-z_]+)+\((?:[a-z_.]+(?:, [a-z_.]+)*)?\);?$", re.MULTILINE)
_TRIALS = re.compile(r"[\d,]+ (?:of [\d,]+ )?trials?\b")
# Every match of a pattern contains one of these. Few texts do, and this search is many times faster.
_HINT = re.compile(
    "pass|pwd|secret|api|access|private|sig|token|credential|auth|session|://|bearer|cookie|identified|key=|code="
    "|eyj|encryption|master|licen|activation|k_[lt]|gh._|xox|sk-|akia"
)
_NUMBERS = re.compile(r"[-\d.,:\[\]{}() ]*")
# What follows the word in "auth: read #5 returned nil": a sentence, and no further setting.
_SENTENCE = re.compile(r"(?<=: )[A-Z]?[a-z]+ (?![\w-]+[:=])")
_SECRET_NAME = re.compile(rf"{_NAME}$|_key$", re.IGNORECASE)
_PUBLIC_NAME = re.compile(
    r"_(?:file|path|dir|name|type)$|(?:cache|foreign|hash|lock|partition|primary|public|routing|shard|sort)_key$",
    re.IGNORECASE,
)
# A reply of /token or a row of `sessions` is secret as a whole, except for what says why a request has failed.
_ERROR_FIELD = re.compile(
    r"(?:^|[._])err(?:ors?)?(?:\.\d+)?(?:\.extensions)?(?:[._]?(?:code|type|description|message|hint))?$"
)
# Such as "invalid_grant" or "TOKEN_EXPIRED".
_ERROR_CODE = re.compile(
    r"(?:[a-z]+_){0,4}(?:err|error|invalid|denied|expired|failed|not|already|unauthorized|forbidden|conflict)"
    r"(?:_[a-z]+){0,4}",
    re.IGNORECASE,
)
_PATH_OR_NAME = re.compile(r"[\w/-]+(?:\.[\w/-]+)*")
# Hiding a shorter value wherever it occurs would ruin the text. So would hiding these default passwords.
_MIN_LENGTH = 6
_DEFAULT_PASSWORDS = frozenset(
    ("crosswind", "default", "example", "mariadb", "password", "postgres", "rabbitmq", "secret", "testing")
)


class Secrets:
    """A filter that hides secrets in text.

    It hides whatever looks like a secret, and the secret values in the environment and in a system's class and roles.

    values: the secret values to hide wherever they occur, sorted longest first. Each spelling of a value is listed
    """

    def __init__(self, system: object = None) -> None:
        self.values: list[str] = []
        # The values that also name the project, as a password for development often does.
        self._project_words: set[str] = set()
        roles = getattr(system, "roles", None)
        parts = [system, *roles.values()] if isinstance(roles, Mapping) else [system]
        values = set(_values_of(os.environ))
        for part in parts:
            # Search the attributes of the object, and those of its class and base classes.
            part_class = part if isinstance(part, type) else type(part)
            for namespace in (part, *part_class.__mro__):
                values.update(_values_of(getattr(namespace, "__dict__", {})))
        self.add(values)

    def add(self, values: Iterable[str]) -> None:
        """Hide these values too."""
        usable = (
            value for value in values if len(value) >= _MIN_LENGTH and value.lower() not in _DEFAULT_PASSWORDS
        )
        self.values = sorted({*self.values, *usable}, key=len, reverse=True)
        self._project_words.update(filter(_names_project, self.values))

    def hide(self, text: str, *, everywhere: bool = False) -> str:
        """Return the text with *** in place of each secret. It keeps its number of lines.

        everywhere: whether a password that is also the project's name is hidden within paths and names too
        """
        for value in self.values:
            if value not in text:
                continue
            if value.isdecimal():
                # A number is hidden only where it is not a part of a longer number.
                text = re.sub(rf"(?<!\d){value}(?!\d)", HIDDEN, text)
            elif value in self._project_words and not everywhere:
                text = _hidden_outside_paths(value, text)
            else:
                text = text.replace(value, _stars(value))

        # Each group of patterns has a cheap test first, since few texts contain a secret.
        if " -" in text:
            text = _CLIENT.sub(_without_logins, text)
        if "<" in text:
            for pattern in _ELEMENTS:
                text = pattern.sub(_hidden_element, text)
        if _HINT.search(text.lower()):
            for pattern in _PATTERNS:
                text = pattern.sub(_hidden, text)
        return text


@cache
def known() -> Secrets:
    """Return the secrets that this process has learned of."""
    return Secrets()


def learn(system: object = None) -> None:
    """Hide the secrets of a system, and of the environment as it is now, for the rest of this process."""
    known().add(Secrets(system).values)


def learn_settings(settings: Mapping[str, object]) -> None:
    """Register the secrets in `settings`, such as a node's settings. They stay hidden until this process exits."""
    known().add(_values_of(settings))


def hide(text: str) -> str:
    """Return the text with *** in place of each secret that this process can recognize."""
    return known().hide(text)


def hide_for_name(text: str) -> str:
    """Hide the secrets in a part of a finding's name. Users store names, so these must not depend on the folder."""
    return known().hide(text, everywhere=True)


def hide_in(error: BaseException) -> None:
    """Hide the secrets in an error's message and notes, for a caller that will print it."""
    error.args = tuple(hide(argument) if isinstance(argument, str) else argument for argument in error.args)
    if notes := getattr(error, "__notes__", None):
        error.__notes__ = list(map(hide, notes))


def is_secret_table(table: str) -> bool:
    """Return whether a table holds secrets, such as sessions, whatever its columns are called."""
    return bool(_TABLE.search(table))


def is_secret_field(name: str, value: str, table: str = "") -> bool:
    """Return whether a value is a secret, by the name of its column, JSON path or XML element, and by its table."""
    # Convert camelCase to snake_case.
    name = re.sub(r"(?<=[a-z])(?=[A-Z][a-z])", "_", name).lower()
    is_public = _PUBLIC_NAME.search(name) or name.endswith(("_count", "_used", "_attempts"))
    if _FIELD.search(name) and not is_public:
        return value not in ("", "true", "false")
    # A field that says why a request has failed is shown even in a table of secrets.
    is_error_code = name.endswith(("code", "status", "reason")) and _ERROR_CODE.fullmatch(value)
    if _ERROR_FIELD.search(name) or is_error_code:
        return False
    is_likely = is_secret_table(table) or (_AMBIGUOUS_FIELD.search(name) and not is_public)
    return bool(is_likely and not _PLAIN.fullmatch(value))


def _names_project(value: str) -> bool:
    """Tell whether a value is in the path of the working directory, or is the name of a file or folder there."""
    if not re.fullmatch(r"[\w-]+", value):
        return False
    try:
        folder = Path.cwd()
        return value in str(folder) or any(path.stem == value for path in folder.iterdir())
    except OSError:
        return False


def _hidden_outside_paths(value: str, text: str) -> str:
    """Hide a value, but not in "/srv/VALUE/app.py" or "VALUE_orders". Stars there would only give it away."""

    def hide_word(match: re.Match[str]) -> str:
        is_path_or_name = re.search(r"[/._]", match[0].replace(value, ""))
        return match[0] if is_path_or_name else match[0].replace(value, HIDDEN)

    return _PATH_OR_NAME.sub(hide_word, text)


def _without_logins(command: re.Match[str]) -> str:
    text = command[0]
    for pattern in _FLAGS:
        text = pattern.sub(_hidden, text)
    return text


def _hidden_element(match: re.Match[str]) -> str:
    value = match[match.lastindex or 0]
    # Without an end tag, this may be a placeholder in a sentence: "pass <token> to it".
    is_prose = match.end() == len(match.string) and not re.fullmatch(r"\S.*", value)
    return _hidden(match) if not is_prose and is_secret_field(match[1], value.strip()) else match[0]


def _hidden(match: re.Match[str]) -> str:
    """Return the matched text with *** in place of its last group, which is the secret."""
    if _is_false_positive(match):
        return match[0]
    start, end = match.span(match.lastindex or 0)
    return (
        match.string[match.start() : start]
        + _stars(match.string[start:end])
        + match.string[end : match.end()]
    )


def _stars(secret: str) -> str:
    """Return *** for each line of a secret."""
    return "\n".join(HIDDEN if line else "" for line in secret.split("\n")) or HIDDEN


def _is_false_positive(match: re.Match[str]) -> bool:
    """Return whether a match of a secret pattern is a false positive.

    Our own texts can look like "name: secret". So a match is ignored if it lies in the name of a finding, such as
    "serial:POST /new-password:users", or if its value follows a route ("POST /token: ") or is a count of trials.
    So is an assignment in a line of code, if its value is a call without any literal.

    A match is also ignored if its name is ambiguous, which means that it does not always denote a secret, and if its
    value is a number, is short, or begins a sentence.
    """
    text = match.string
    # The last group of a pattern is the secret's value. Up to 300 characters before the match are its context.
    value_group = match.lastindex or 0
    value_start = match.start(value_group)
    context_start = max(match.start() - 300, 0)
    has_no_space_after_colon = re.match(r"[\w-]+:[\w*]", match[0])
    is_in_finding_name = has_no_space_after_colon and _FINDING.search(text, context_start, match.start())
    follows_route = _ROUTE.search(text, context_start, value_start)
    if is_in_finding_name or follows_route or _TRIALS.match(text, value_start):
        return True
    if _METHOD_CALL.match(text, value_start):
        return True

    if not match.groupdict().get("ambiguous"):
        return False
    value = match[value_group]
    if match["ambiguous"] == "code" and _ERROR_CODE.fullmatch(value):
        return True
    return bool(len(value) < _MIN_LENGTH or _NUMBERS.fullmatch(value) or _SENTENCE.match(text, value_start))


def _values_of(settings: Mapping[str, object]) -> Iterator[str]:
    """Yield each secret value in `settings`, both unchanged and escaped for URLs, JSON and Python."""
    for name, value in settings.items():
        if name == "env" and isinstance(value, Mapping):
            yield from _values_of(value)
        elif isinstance(value, (str, list, tuple)) and not str(name).startswith("__"):
            for secret in _secrets_in(str(name), value):
                if len(secret) >= _MIN_LENGTH:
                    yield from _spellings(secret)


def _spellings(secret: str) -> Iterator[str]:
    yield secret
    yield quote(os.fsencode(secret), safe="")
    for literal in (json.dumps(secret), json.dumps(secret, ensure_ascii=False), repr(secret)):
        yield literal[1:-1]  # without its quotes
    # A log may put a prefix before each line.
    yield from (line.strip() for line in secret.splitlines() if "-----" not in line)


def _secrets_in(name: str, value: str | Iterable[object]) -> list[str]:
    """Return a setting's whole value if its name suggests a secret, and else the secrets within the value."""
    name_match = None if _PUBLIC_NAME.search(name) else _SECRET_NAME.search(name)
    if name_match and isinstance(value, str):
        return [] if name_match["ambiguous"] and _NUMBERS.fullmatch(value) else [value]
    text = value if isinstance(value, str) else " ".join(map(str, value))
    matches = (match for pattern in _PATTERNS for match in pattern.finditer(text))
    return [match[match.lastindex or 0] for match in matches if not _is_false_positive(match)]
