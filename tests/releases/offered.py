"""The public names of a source tree, and those of them that today's code lacks.

`python tests/releases/offered.py TREE | xz > RELEASE.names.xz` listed them up to 0.4.0.
Later releases pin less: see promised.py.
"""

import ast
import inspect
import re
import sys
from functools import reduce
from importlib import import_module
from pathlib import Path

PACKAGES = ("checkers", "clusters", "harness", "nemesis", "reports", "system", "workloads")
_HIDDEN = re.compile(r"_(?!_init__)|pytest_")


def names_in(tree):
    """Yield a line for each module, name and method: `module name positional,arguments keyword,arguments`."""
    for path in sorted(path for package in PACKAGES for path in (tree / package).rglob("*.py")):
        module = ".".join(path.relative_to(tree).with_suffix("").parts).removesuffix(".__init__")
        if path.stem != "__main__" and "pb" not in path.parts:
            yield module
            yield from (f"{module} {line}" for line in _defined(ast.parse(path.read_text()).body, ""))


def _defined(body, prefix):
    for node in body:
        if isinstance(node, (ast.Assign, ast.AnnAssign)) and not prefix:
            targets = node.targets if isinstance(node, ast.Assign) else ([node.target] if node.value else [])
            found = [it.id for target in targets for it in _assigned(target)]
            yield from (name for name in found if not name.startswith("_"))
        elif isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
            fields = [it.target.id for it in node.body if isinstance(it, ast.AnnAssign)]
            fields = [name for name in fields if name != "_"]  # `_: KW_ONLY` is no field.
            is_data = "dataclass" in "".join(map(ast.unparse, node.decorator_list))
            yield f"{prefix}{node.name}" + f" - {','.join(fields) or '-'}" * is_data
            yield from _defined(node.body, f"{prefix}{node.name}.")
        elif isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)) and not _HIDDEN.match(node.name):
            kinds = (node.args.posonlyargs + node.args.args, node.args.kwonlyargs)
            lists = (",".join(it.arg for it in kind if it.arg not in ("self", "cls")) for kind in kinds)
            yield f"{prefix}{node.name} {' '.join(it or '-' for it in lists)}"


def _assigned(target):
    parts = target.elts if isinstance(target, ast.Tuple) else [target]
    return [part for part in parts if isinstance(part, ast.Name)]


def lacking(line):
    """Return what is missing of a line of `names_in`; "" if nothing is."""
    module, *rest = line.split()
    try:
        thing = import_module(f"crosswind.{module}".rstrip("."))
        thing = reduce(getattr, rest[0].split(".") if rest else (), thing)
    except (ImportError, AttributeError) as error:
        is_an_extra = isinstance(error, ModuleNotFoundError) and not error.name.startswith("crosswind")
        return "" if is_an_extra else f"{line}: {error}"
    if len(rest) < 3 or not callable(thing):
        return ""
    positional, keywords = ([] if it == "-" else it.split(",") for it in rest[1:])
    today = {
        name: it for name, it in inspect.signature(thing).parameters.items() if name not in ("self", "cls")
    }
    kinds = {it.kind.name for it in today.values()}
    if inspect.isclass(thing):  # some fields are no arguments, and some are inherited
        keywords = [name for name in keywords if not hasattr(thing, name)]
        needed = set()
    else:
        needed = {name for name, it in today.items() if it.default is it.empty and "VAR" not in it.kind.name}
    in_order = list(today)[: len(positional)] == positional or "VAR_POSITIONAL" in kinds
    by_name = set(keywords) <= set(today) or "VAR_KEYWORD" in kinds
    return "" if in_order and by_name and needed <= {*positional, *keywords} else f"{line}: {list(today)}"


if __name__ == "__main__":
    print(*names_in(Path(sys.argv[1])), sep="\n")
