"""Renders pages from the templates in reports/page/templates.

Both Jinja (autoescape) and reports.svg escape every text. In addition, a page's Content-Security-Policy allows only its
own style and script, identified by their hashes. Every value goes through `_shown`, which hides secrets.
"""

from __future__ import annotations

import base64
import hashlib
import html
import re
from functools import cache
from importlib import resources
from typing import Any

from jinja2 import ChoiceLoader, Environment, PackageLoader, StrictUndefined
from markupsafe import Markup, escape

from crosswind.reports import words
from crosswind.reports.secrets import hide, learn

_PACKAGE = "crosswind.reports.page"
_NAME = re.compile(r"\b(?:\w{1,12}-){1,3}\w{1,12}\b")
# The texts within markup: between tags, and in attributes other than those of style and geometry.
_TEXT = re.compile(r'(>| (?!(?:class|d|viewBox|[xy]\d?|width|height)=)[\w-]+=")((?<=>)[^<]+|(?<=")[^"]+)')


class Verbatim(Markup):
    """Markup that is inserted into a page unchanged: our style and script, and packed data with its secrets hidden."""


def page_of(template: str, *, package: str = _PACKAGE, **values: Any) -> str:
    """Render a template with the given values, and return the HTML.

    package: its folder `templates` has the template, which may include those of this package
    """
    style = _asset("style.css")
    script = _asset("script.js")
    learn()  # Register the environment's secrets, so that the page hides them.
    return (
        _environment(package)
        .get_template(template)
        .render(
            policy=Verbatim.escape(
                f"default-src 'none'; style-src '{_hash(style)}'; script-src '{_hash(script)}'; "
                "base-uri 'none'; form-action 'none'"
            ),
            style=Verbatim(style),
            script=Verbatim(script),
            shorten=words.shorten,
            outcomes=words.OUTCOME,
            mark=words.MARK,
            whole_names=whole_names,
            **values,
        )
    )


def whole_names(text: str) -> Markup:
    """Mark names with hyphens, such as cp-aws-1, so that no line ends inside them."""
    return Markup(_NAME.sub(r'<span class="whole">\g<0></span>', str(escape(words.visible(text)))))


@cache
def _environment(package: str) -> Environment:
    return Environment(
        loader=ChoiceLoader([PackageLoader(package), PackageLoader(_PACKAGE)]),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        finalize=_shown,
    )


def _shown(value: object) -> object:
    """Prepare a template value for display by hiding the secrets in it."""
    if isinstance(value, (Verbatim, int, float)):
        return value
    if isinstance(value, Markup):
        return Markup(_TEXT.sub(_hidden, value))
    return words.visible(str(value))


def _hidden(match: re.Match[str]) -> str:
    """Hide the secrets in one match of _TEXT."""
    prefix, escaped_text = match.groups()
    text = html.unescape(escaped_text)
    hidden_text = hide(text)
    return match[0] if hidden_text == text else prefix + str(escape(hidden_text))


@cache
def _asset(name: str) -> str:
    return (resources.files(_PACKAGE) / "templates" / name).read_text(encoding="utf-8")


def _hash(text: str) -> str:
    return f"sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}"
