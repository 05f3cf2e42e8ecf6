# Unpacks Debian's WordPress here. It needs php-cli, php-mysql, php-mbstring and php-xml.
apt-get download wordpress
dpkg-deb --extract wordpress_*.deb unpacked
mv unpacked/usr/share/wordpress site
rm -rf unpacked ./*.deb site/wp-config.php
mv wp-config.php site
