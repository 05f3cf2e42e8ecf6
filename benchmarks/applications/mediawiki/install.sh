# Unpacks Debian's MediaWiki here. It needs php-cli, php-mysql, php-mbstring, php-xml and php-intl.
apt-get download mediawiki mediawiki-classes
for package in *.deb; do dpkg-deb --extract "$package" unpacked; done
mv unpacked/usr/share/mediawiki site
find site -lname '/*' -delete
mkdir -p site/extensions site/images site/cache
# Debian's defaults name folders of the system.
rm -rf unpacked ./*.deb site/includes/PlatformSettings.php
