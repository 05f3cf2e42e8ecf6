set -e
exec > /dev/null
send() { curl -fsS -u mia:test -o /dev/null -w '%header{etag}' -X "$1" "$URL/v1/buckets/$2" "${@:3}"; }
plants=garden/collections/plants
send PUT garden -H 'If-None-Match: *'
send PUT $plants -H 'If-None-Match: *'
version=$(send PUT $plants/records/17 -H 'If-None-Match: *' --json '{"data": {"name": "bean"}}')
send PUT $plants/records/17 -H "If-Match: $version" --json '{"data": {"name": "runner bean"}}'
send PATCH $plants/records/17 --json '{"data": {"bed": 3}}'
version=$(send PATCH $plants/records/17 --json '{"data": {"sown": "May"}}')
send DELETE $plants/records/17 -H "If-Match: $version"
send DELETE $plants
