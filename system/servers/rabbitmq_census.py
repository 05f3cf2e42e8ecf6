"""Makes a RabbitMQ node list its queues on a port of its own.

AMQP cannot list queues. `rabbitmqctl` needs a second for each call, and the management plugin is often missing, and has
counts that are 5 s old. So the node evaluates a few lines of Erlang when it has started.
"""

from __future__ import annotations

import json
import socket
from typing import NamedTuple

PORT = 25699
# The name and password of a user who may use all virtual hosts. A Compose file may have only hashes of its own users.
USER = "crosswind"
ARGUMENTS = "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"
_SERVER = """
Grant = fun(User) ->
    Users = rabbit_auth_backend_internal,
    [Users:add_user(User, User, User) || {error, _} <- [Users:lookup_user(User)]],
    [Users:set_permissions(User, Host, <<".*">>, <<".*">>, <<".*">>, User)
        || Host <- rabbit_vhost:list_names(), Users:list_user_vhost_permissions(User, Host) == []]
end,
Describe = fun(Queue) ->
    {resource, Host, queue, Name} = amqqueue:get_name(Queue),
    {ok, Ready, Consumers} = rabbit_amqqueue:stat(Queue),
    [{_, Held}] = case Type = amqqueue:get_type(Queue) of
        rabbit_classic_queue -> rabbit_amqqueue:info(Queue, [messages_unacknowledged]);
        _ -> [{unknown, 0}]
    end,
    [Host, Name, Type, Ready, Held + 0, Consumers, is_pid(amqqueue:get_exclusive_owner(Queue))]
end,
Answer = fun(Socket) ->
    {ok, <<Grants>>} = gen_tcp:recv(Socket, 1, 5000),
    [Grant(<<"USER">>) || Grants == 1],
    Queues = [Row || Queue <- rabbit_amqqueue:list(), Row <- [catch Describe(Queue)], is_list(Row)],
    Delays = [[Host, Name, delayed, 0, 0, 0, false] || Exchange <- rabbit_exchange:list(),
        atom_to_list(element(3, Exchange)) == "x-delayed-message", {_, Host, _, Name} <- [element(2, Exchange)]],
    gen_tcp:send(Socket, [rabbit_json:encode(Queues ++ Delays), 10])
end,
spawn(fun() ->
    {ok, Address} = inet:parse_address("HOST"),
    {ok, Listener} = gen_tcp:listen(PORT, [binary, {ip, Address}, {active, false}, {reuseaddr, true}]),
    (fun Serve() -> {ok, Socket} = gen_tcp:accept(Listener), catch Answer(Socket), gen_tcp:close(Socket), Serve() end)()
end).
"""
# RabbitMQ's script splits its arguments at spaces, so the code comes in a variable.
_TOKENS = 'element(2,erl_scan:string(os:getenv("CROSSWIND_CENSUS")))'
_LOADER = f"erl_eval:exprs(element(2,erl_parse:parse_exprs({_TOKENS})),[])"


class Queue(NamedTuple):
    """The state of one queue.

    held: the number of messages that consumers have not yet acknowledged. Only a classic queue reports it
    """

    vhost: str
    name: str
    type: str
    ready: int
    held: int
    consumers: int
    is_exclusive: bool


def variables(host: str, arguments: str) -> dict[str, str]:
    """Return the environment variables that make a node list its queues at this host.

    arguments: the node's other arguments for Erlang
    """
    code = _SERVER.replace("HOST", host).replace("PORT", str(PORT)).replace("USER", USER)
    return {ARGUMENTS: f"{arguments} -eval {_LOADER}", "CROSSWIND_CENSUS": " ".join(code.split())}


def ask(address: tuple[str, int], timeout_s: float, *, adds_user: bool = False) -> list[Queue]:
    """Return the queues of all virtual hosts. Raises OSError.

    adds_user: whether the node should first create the user USER, and give it access to all virtual hosts
    """
    with socket.create_connection(address, timeout_s) as node, node.makefile("rb") as reply:
        node.sendall(bytes([adds_user]))
        line = reply.readline()
        if not line:
            raise ConnectionError("it does not list its queues")
    return [Queue(*row) for row in json.loads(line)]
