"""The kernels of lifo.py, which order a stack's operations by repeatedly removing the outermost value.

The trees are complete binary trees stored in arrays. Node i has the children 2i and 2i + 1, and the second half of
the array holds the leaves.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from crosswind.checkers.kernels.compiled import njit

NOTHING = 1 << 62
# The rows of the tree that _cover_tree builds.
_MIN, _MAX, _INCREMENT = range(3)
# In the first column of a task, marks that the second column is a take to be added to the order.
_TAKE = -1


@njit(cache=True)
def peel(  # noqa: PLR0915 — one loop over a stack of tasks
    put_invoked: Any, take_returned: Any, ranks: Any, by_rank: Any
) -> tuple[Any, int, int]:
    """Find a valid stack order for the puts and takes of n values, by repeatedly removing the outermost value.

    The arguments are int64 arrays. A put is a push, and a take is a pop. Each value was certainly on the stack from the
    return of its put to the invocation of its take. The values are sorted by the return of their put.

    ranks:   the ranks of the returns of all puts, followed by the ranks of the invocations of all takes
    by_rank: the indices that sort `ranks`

    Return (order, low, high). In `order`, i stands for the put of value i, and n + i for its take. If there is a
    complete order, low is -1. Otherwise `order` is partial. The values from `low` to `high` that are missing from
    `order` then cannot have been on the stack together.
    """
    # An "edge" is the start or the end of the time in which a value was certainly on the stack. Edges are numbered in
    # order of time. edge_of[i] is the start of value i, and edge_of[count + i] is its end.
    count = len(put_invoked)
    edge_of = np.empty(2 * count, np.int64)
    # starts_before[edge] counts the starts before that edge. Values are sorted by start, so it is a value's index too.
    starts_before = np.zeros(2 * count + 1, np.int64)
    for edge in range(2 * count):
        edge_of[by_rank[edge]] = edge
        is_start = by_rank[edge] < count
        starts_before[edge + 1] = starts_before[edge] + is_start
    # For each edge, this tree counts the remaining values that are certainly on the stack right after it.
    cover = _cover_tree(edge_of, count)

    # A value can be the outermost of a part if its put was invoked before the part starts, and its take returned after
    # the part ends. Values wait for the first condition in one tree, and then for the second in another.
    # The second tree has the ranks negated, since trees find minima.
    waiting_for_put = _min_tree(put_invoked, count)
    waiting_for_take = _min_tree(put_invoked[:0], count)  # the empty slice makes a tree without any value

    order = np.empty(2 * count, np.int64)
    order_length = 0
    # A stack of tasks. Each is a range of edges [first, last) that is still to be ordered, or (_TAKE, a take).
    tasks = np.empty((3 * count + 2, 2), np.int64)
    tasks[0, 0] = 0
    tasks[0, 1] = 2 * count
    task_count = 1
    while task_count > 0:
        task_count -= 1
        first, last = tasks[task_count]
        if first == _TAKE:
            order[order_length] = last
            order_length += 1
            continue

        # Find the range's first part [first, end), in which the stack is never empty. Leave the rest for later.
        first = _next_leaf(cover, first, True)
        if first >= last:
            continue
        end = _next_leaf(cover, first, False)
        tasks[task_count, 0] = end
        tasks[task_count, 1] = last
        task_count += 1

        # The part has the values from `low` to `high`. Move those whose put was invoked before the part starts from
        # the first waiting tree to the second.
        low = int(starts_before[first])
        high = int(starts_before[end])
        start_rank = int(ranks[by_rank[first]])
        end_rank = int(ranks[by_rank[end]])
        value = _any_below(waiting_for_put, low, high, start_rank)
        while value >= 0:
            _set(waiting_for_put, value, NOTHING)
            _set(waiting_for_take, value, -take_returned[value])
            value = _any_below(waiting_for_put, low, high, start_rank)

        # Remove each value that can be the outermost. Its put comes now, and its take after the rest of the part.
        value = _any_below(waiting_for_take, low, high, -end_rank)
        if value < 0:
            return order[:order_length], low, high
        while value >= 0:
            _set(waiting_for_take, value, NOTHING)
            _add_to_range(cover, edge_of[value], edge_of[count + value], -1)
            order[order_length] = value
            order_length += 1
            tasks[task_count, 0] = _TAKE
            tasks[task_count, 1] = count + value
            task_count += 1
            value = _any_below(waiting_for_take, low, high, -end_rank)

        # Order the rest of the part next. Its task lies above those of the takes, so it is done before them.
        tasks[task_count, 0] = first
        tasks[task_count, 1] = end
        task_count += 1
    return order, -1, -1


@njit(cache=True)
def _leaves(count: int) -> int:
    leaves = 1
    while leaves <= count:
        leaves *= 2
    return leaves


@njit(cache=True)
def _min_tree(values: Any, count: int) -> Any:
    """Build a binary tree in which each node holds the minimum of the leaves below it."""
    leaves = _leaves(count)
    tree = np.full(2 * leaves, NOTHING)
    for leaf in range(len(values)):
        tree[leaves + leaf] = values[leaf]
    for node in range(leaves - 1, 0, -1):
        tree[node] = min(tree[2 * node], tree[2 * node + 1])
    return tree


@njit(cache=True)
def _set(tree: Any, leaf: int, value: int) -> None:
    """Set a leaf's value, and update the minima above it."""
    node = leaf + len(tree) // 2
    tree[node] = value
    node //= 2
    while node > 0:
        tree[node] = min(tree[2 * node], tree[2 * node + 1])
        node //= 2


@njit(cache=True)
def _any_below(tree: Any, low: int, high: int, bound: int) -> int:
    """Return the index of a leaf in [low, high) whose value is less than `bound`, or -1 if there is none."""
    leaves = len(tree) // 2
    left = low + leaves
    right = high + leaves
    # Climb the tree from both ends of the range [left, right). If `left` is odd, it is a right child, so its parent
    # also covers leaves outside the range, and we must examine the node itself. If `right` is odd, the same holds for
    # the left child `right - 1`.
    while left < right:
        node = 0  # none found yet
        if left & 1:
            if tree[left] < bound:
                node = left
            left += 1
        if right & 1:
            right -= 1
            if tree[right] < bound:
                node = right
        if node > 0:  # descend to the leaf
            while node < leaves:
                node = 2 * node if tree[2 * node] < bound else 2 * node + 1
            return node - leaves
        left //= 2
        right //= 2
    return -1


@njit(cache=True)
def _cover_tree(edge_of: Any, count: int) -> Any:
    """Build a segment tree that counts the values that are certainly on the stack after each event.

    Each node stores the minimum and the maximum count in its subtree, and an increment that applies to all leaves of
    that subtree. The true count of a leaf is its stored count plus the increments of all its ancestors.

    edge_of: edge_of[i] is the event at which value i certainly is on the stack, and edge_of[count + i] the event from
             which it may be gone
    count:   the number of values
    """
    leaves = _leaves(2 * count)
    cover = np.zeros((3, 2 * leaves), np.int64)  # the rows are _MIN, _MAX and _INCREMENT
    # Put +1 at the leaf of each value's start, and -1 at the leaf of its end. The running sum from left to right is
    # then the number of values on the stack.
    for value in range(count):
        cover[_MIN, leaves + edge_of[value]] += 1
        cover[_MIN, leaves + edge_of[count + value]] -= 1
    for leaf in range(leaves, 2 * leaves):
        if leaf > leaves:
            cover[_MIN, leaf] += cover[_MIN, leaf - 1]
        cover[_MAX, leaf] = cover[_MIN, leaf]
    for node in range(leaves - 1, 0, -1):
        _update_node(cover, node)
    return cover


@njit(cache=True)
def _update_node(cover: Any, node: int) -> None:
    cover[_MIN, node] = min(cover[_MIN, 2 * node], cover[_MIN, 2 * node + 1]) + cover[_INCREMENT, node]
    cover[_MAX, node] = max(cover[_MAX, 2 * node], cover[_MAX, 2 * node + 1]) + cover[_INCREMENT, node]


@njit(cache=True)
def _add_to_range(cover: Any, first: int, last: int, amount: int) -> None:
    """Add `amount` to the counts of the leaves in [first, last)."""
    leaves = cover.shape[1] // 2
    left = first + leaves
    right = last + leaves
    # Climb the tree from both ends of [left, right), and add to the largest subtrees that lie within the range. If
    # `left` is odd, it is the root of such a subtree, because its parent also covers leaves outside the range.
    # If `right` is odd, the same holds for `right - 1`.
    while left < right:
        if left & 1:
            _add(cover, left, amount)
            left += 1
        if right & 1:
            right -= 1
            _add(cover, right, amount)
        left //= 2
        right //= 2

    # Recompute the minimum and the maximum of every node above the changed subtrees. Each of these nodes is an ancestor
    # of the range's first leaf or of its last leaf.
    for leaf in (first + leaves, last - 1 + leaves):
        node = leaf // 2
        while node > 0:
            _update_node(cover, node)
            node //= 2


@njit(cache=True)
def _add(cover: Any, node: int, amount: int) -> None:
    for row in range(3):
        cover[row, node] += amount


@njit(cache=True)
def _next_leaf(cover: Any, start: int, covered: bool) -> int:
    """Return the first leaf at or after `start` with a positive count, or with a zero count if `covered` is false.

    Return the number of leaves if there is none.
    """
    leaves: int = cover.shape[1] // 2
    node = start + leaves
    inherited = 0  # the sum of the increments of the node's ancestors
    ancestor = node // 2
    while ancestor > 0:
        inherited += cover[_INCREMENT, ancestor]
        ancestor //= 2

    # Move right, climbing out of each right child (an odd node), until a subtree has such a leaf. Node 1 is the root.
    while not _has_leaf(cover, node, inherited, covered):
        while node & 1:
            node //= 2
            inherited -= cover[_INCREMENT, node]
            if node <= 1:
                return leaves
        node += 1

    # Descend to the leftmost such leaf.
    while node < leaves:
        inherited += cover[_INCREMENT, node]
        node *= 2
        if not _has_leaf(cover, node, inherited, covered):
            node += 1
    return node - leaves


@njit(cache=True)
def _has_leaf(cover: Any, node: int, inherited: int, covered: bool) -> bool:
    """Return whether the node's subtree has a leaf with a positive count, or with a zero count if not `covered`."""
    if covered:
        return bool(cover[_MAX, node] + inherited > 0)
    return bool(cover[_MIN, node] + inherited == 0)
