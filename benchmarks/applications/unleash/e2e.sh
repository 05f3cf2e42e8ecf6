set -e
J=$(mktemp); c() { curl -fsS -o /dev/null -b $J -c $J -H 'Content-Type: application/json' -X $1 $URL/$2 ${3:+-d "$3"}; }
F=api/admin/projects/default/features
c POST auth/simple/login '{"username":"admin","password":"unleash4all"}'
c POST $F '{"name":"checkout"}'
c PATCH $F/checkout '[{"op":"replace","path":"/description","value":"New checkout"}]'
c PATCH $F/checkout '[{"op":"replace","path":"/type","value":"experiment"}]'
c POST $F/checkout/environments/development/strategies '{"name":"default"}'
c POST $F/checkout/environments/production/on
c POST api/admin/features/checkout/tags '{"type":"simple","value":"shop"}'
c POST api/admin/segments '{"name":"beta","constraints":[]}'
c POST api/admin/context '{"name":"region"}'
c DELETE $F/checkout
