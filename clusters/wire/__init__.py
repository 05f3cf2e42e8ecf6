"""Reads Raft's messages from the traffic between nodes. Each stage knows only the record before it.

machine/capture.py  copies the bytes, in the proxies or in netns/sniffer.py
decoders/           turn bytes into calls with named fields. They know nothing of Raft's rules
translation.py      passes them through the user's `translate`, and then through that of a library in dialects/
mapping.py          finds the paper's fields among these, with names.py and the aliases in vocabulary.py
conversation.py     reads the requests and replies of one connection; on a stream, pairing.py pairs them
confirmation/       checks the mapping against what the messages must show; remedy.py writes the line that mends it
groups.py           chooses the Raft group to judge; shared_ports.py tells Raft's connections from other protocols'
participants.py     knows the voters, and which process sent a message
transcript.py       writes the lines of crosswind/_raft_messages.py, and knows who leads
interception.py     keeps messages in the proxies while a scenario runs
recorder.py         drives all this beside a running cluster, with the settings of declaration.py
"""
