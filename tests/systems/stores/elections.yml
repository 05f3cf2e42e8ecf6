x-node: &node
  image: ${PYTHON_IMAGE}
  init: true
  working_dir: /tmp
  volumes: ["./election_server.py:/server.py:ro"]
  entrypoint: [python3, /server.py, "2"]

services:
  a: {<<: *node, command: [a, "0.0.0.0:8000", "b:8000", "c:8000"]}
  b: {<<: *node, command: [b, "0.0.0.0:8000", "a:8000", "c:8000"]}
  c: {<<: *node, command: [c, "0.0.0.0:8000", "a:8000", "b:8000"]}
