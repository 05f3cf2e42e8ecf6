"""Gives an application's programs a private view of the machine (confinement/), and resets their files (files/).

The keeper in files/ also runs in the side container, which has only this package and `clusters`.
"""
