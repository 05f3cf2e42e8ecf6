set -eo pipefail
exec > /dev/null
jar=$(mktemp)
send() { curl -fsS -b "$jar" -c "$jar" "$URL/$1" "${@:2}"; }
rest() { send "?rest_route=/wp/v2/$1" -H "X-WP-Nonce: $nonce" "${@:2}" | sed -E 's/^[^0-9]*([0-9]+).*/\1/'; }
send wp-login.php -d log=mia -d pwd=only-for-tests
nonce=$(send 'wp-admin/admin-ajax.php?action=rest-nonce')
tag=$(rest tags -d name=beans)
post=$(rest posts -d "title=Sowing&content=In+May&status=publish&tags=$tag")
send wp-comments-post.php -d "comment=Thanks&comment_post_ID=$post"
rest users -d 'username=ole&email=ole@example.test&password=also-for-tests'
rest "posts/$post&force=1" -X DELETE
