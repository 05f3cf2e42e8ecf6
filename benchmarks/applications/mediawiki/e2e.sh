set -e
jar=$(mktemp)
api() { curl -fsS -b "$jar" -c "$jar" "$URL/api.php?format=json&$1" "${@:2}"; }
token() { api "action=query&meta=tokens&type=$1" | grep -o '[0-9a-f]\{32,\}'; }
act() { api "action=$1" -d "$2&token=$csrf%2B%5C" | grep -v '"error"' > /dev/null; }
api action=clientlogin -d "username=Admin&password=only-for-tests&loginreturnurl=$URL&logintoken=$(token login)%2B%5C" | grep -q PASS
csrf=$(token csrf)
act edit 'title=Beans&text=Sow in May. [[Category:Plants]]'
act edit 'title=Beans&appendtext=See [[Peas]].'
act edit 'title=Peas&text=Sow in March. [[Category:Plants]]'
act options 'change=gender=female'
act move 'from=Peas&to=Green peas'
act protect 'title=Beans&protections=edit=sysop'
act delete 'title=Beans'
