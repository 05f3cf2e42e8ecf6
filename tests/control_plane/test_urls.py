"""Which URL of a node a caller is told, and which pages may read a node's answers."""

import pytest

from crosswind.system.orchestrator.control_plane.config import config_from_env
from crosswind.system.orchestrator.control_plane.urls import is_page_of_a_node, node_urls
from crosswind.system.orchestrator.settings import SettingError

PUBLIC = {"a": "http://127.0.0.1:8081", "b": "http://127.0.0.1:8082"}
IN_A_CONTAINER = {
    "NODE_ID": "a",
    "CLUSTER_ID": "c",
    "PEERS": "b=b:50051",
    "LISTEN_ADDR": "0.0.0.0:50051",
    "HTTP_ADDR": "0.0.0.0:8080",
    "DATA_DIR": "/data",
    "PUBLIC_URLS": "a=http://127.0.0.1:8081, b=http://127.0.0.1:8082/",
}


@pytest.mark.parametrize(
    ("caller_host", "expected"),
    [
        ("127.0.0.1:8081", PUBLIC["b"]),
        ("localhost:8081", PUBLIC["b"]),
        ("a:8080", "http://b:8080"),
        ("127.0.0.1:8080", "http://b:8080"),  # from `docker exec`
        ("a:no-port", "http://b:8080"),
    ],
)
def test_a_caller_is_told_the_url_that_it_can_reach(caller_host, expected):
    assert node_urls(config_from_env(IN_A_CONTAINER), caller_host)["b"] == expected


def test_no_url_is_guessed_for_a_peer_that_may_share_the_host():
    config = config_from_env(IN_A_CONTAINER | {"HTTP_ADDR": "127.0.0.1:8080", "PUBLIC_URLS": ""})
    assert "b" not in node_urls(config, "127.0.0.1:8080")


def test_only_the_pages_of_nodes_may_read_answers():
    assert is_page_of_a_node("http://127.0.0.1:8082", PUBLIC)
    assert is_page_of_a_node("http://localhost:8082", PUBLIC)
    assert not is_page_of_a_node("http://127.0.0.1:3000", PUBLIC)
    assert not is_page_of_a_node("null", PUBLIC)


def test_a_url_without_its_node_is_refused():
    with pytest.raises(SettingError, match=r"PUBLIC_URLS=.*expected id=http://host:port"):
        config_from_env(IN_A_CONTAINER | {"PUBLIC_URLS": "http://127.0.0.1:8081"})
