"""File formats for histories: Crosswind's own columns and JSON lines, and the formats of other tools."""
