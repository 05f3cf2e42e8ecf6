"""The result of `crosswind.explore`, as data, as text and as a page."""
