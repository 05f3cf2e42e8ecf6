npm install --prefix . --no-audit --no-fund --silent unleash-server@6.10.1
