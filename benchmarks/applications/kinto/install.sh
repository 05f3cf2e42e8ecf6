python3 -m venv venv
venv/bin/pip install --quiet 'kinto[postgresql]==26.5.0'
