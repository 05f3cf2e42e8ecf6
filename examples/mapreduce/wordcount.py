"""Counts how often each word occurs: `crosswind cluster submit wordcount.py books/`."""


def map(file, line):
    for word in line.split():
        yield word, 1


def reduce(word, counts):
    return sum(counts)


# Sums can be summed again, so each mapper may add up its own counts first.
combine = reduce
