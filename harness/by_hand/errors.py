"""The error of a cluster that runs, but cannot serve a request now."""

from crosswind.clusters.errors import ClusterError


class ClusterUnavailable(ClusterError):
    """Raised if no leader or no object store answered in time. The message says why, and what to do.

    `may_have_happened` is true if the request was a write that may have taken effect, or may still take effect.

        try:
            cluster.put("owner", "ada")
        except crosswind.ClusterUnavailable as error:
            print(error, error.may_have_happened)
    """

    may_have_happened: bool = False
