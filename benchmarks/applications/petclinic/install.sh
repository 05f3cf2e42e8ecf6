# Builds a copy of the clone at $PETCLINIC. It needs Maven and a JDK.
cp -r "${PETCLINIC:?give --petclinic, a clone of spring-projects/spring-petclinic}" source
mvn --quiet --batch-mode --file source/pom.xml resources:resources compiler:compile dependency:copy-dependencies \
    -DincludeScope=runtime -DoutputDirectory="$PWD/jars" -DexcludeArtifactIds=spring-boot-devtools,spring-boot-docker-compose
mv source/target/classes .
rm -rf source
