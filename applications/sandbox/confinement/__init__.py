"""Keeps programs away from the developer's servers and files. It guards against accidents, not against attacks.

client.py starts the warden (warden.py), a process that decides the programs' connections and gives them a private
view of the files. The view is made of overlays (overlay.py), or else of copies (copies.py).
"""
