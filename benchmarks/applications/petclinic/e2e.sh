set -e
jar=$(mktemp)
form() { test "$(curl -sS -b "$jar" -c "$jar" -o /dev/null -w '%{http_code}' "$URL/owners/$1" -d "$2")" = 302; }
# The sample data has 10 owners and 13 pets.
mia='firstName=Mia&lastName=Berg&address=Quay+4&telephone=5550001111'
form new "$mia&city=Oslo"
form 11/edit "$mia&city=Bergen"
form 11/pets/new 'name=Pip&type=bird&birthDate=2022-05-06'
form 11/pets/14/edit 'id=14&name=Pippa&type=bird&birthDate=2022-05-06'
form 11/pets/14/visits/new "description=wing&date=$(date -d 'next week' +%F)"
