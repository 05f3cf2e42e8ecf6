"""Histories in the shape of a run's: keys that retire, calls that hang, late effects, and final reads."""

from itertools import count

from crosswind.checkers.history import Op


def keyed_ops(rng, steps, *, lists=False, a_key=12, crashes=0.05, wrong=0.0, tick_ns=1000):
    """Yield the operations on a store that is linearizable, but for the share `wrong` of its answers."""
    indices = count()
    values = count(1)
    processes = count(4)
    idle = [0, 1, 2, 3]
    flying = []
    late = []
    store = {}
    now_ns = 0
    empty = [] if lists else None

    def op(process, type_, f, value):
        nonlocal now_ns
        now_ns += rng.randrange(3) * tick_ns
        return Op(next(indices), now_ns, process, type_, f, value, f"node-{process % 3 + 1}")

    def apply(f, value):
        key, argument = value
        held = store.get(key, empty)
        if f == "read":
            return "ok", f, [key, empty if rng.random() < wrong else held]
        if f == "cas" and held != argument[0]:
            return "fail", f, value
        if rng.random() >= wrong:
            store[key] = [*held, argument] if lists else argument[1] if f == "cas" else argument
        return "fail" if rng.random() < wrong else "ok", f, value

    for step in range(steps):
        newest = step // a_key
        key = f"k{rng.randrange(newest + 1) if rng.random() < crashes else newest + rng.randrange(2)}"
        f = rng.choice(("read", "append") if lists else ("read", "write", "cas"))
        value = [key, None if f == "read" else [store.get(key), next(values)] if f == "cas" else next(values)]
        flying.append((idle.pop(), f, value, apply(f, value) if rng.random() < 0.5 else None))
        yield op(flying[-1][0], "invoke", f, value)
        if late and rng.random() < crashes / 2:
            apply(*late.pop(0))
        while flying and (not idle or rng.random() < 0.2):
            process, f, value, answer = flying.pop(-1 if rng.random() < 0.8 else rng.randrange(len(flying)))
            if rng.random() < crashes:
                late += [] if answer else [(f, value)]
                idle.append(next(processes))
                if rng.random() < 0.9:
                    yield op(process, "info", f, value)
            else:
                idle.append(process)
                yield op(process, *(answer or apply(f, value)))
    for key in list(store) * 2:
        if late and rng.random() < 0.2:
            apply(*late.pop())
        yield op(idle[0], "invoke", "read", [key, None])
        yield op(idle[0], *apply("read", [key, None]))
