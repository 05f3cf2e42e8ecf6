"""A worker as a process."""

from __future__ import annotations

import asyncio
import logging
import signal
import sys
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from random import Random

from aiohttp import web
from grpc_health.v1 import health, health_pb2_grpc

from crosswind.system.orchestrator import logs, settings
from crosswind.system.orchestrator.pb import worker_pb2_grpc
from crosswind.system.orchestrator.tls import listen, make_server
from crosswind.system.orchestrator.worker import config as worker_config
from crosswind.system.orchestrator.worker.agent import Agent
from crosswind.system.orchestrator.worker.config import Config
from crosswind.system.orchestrator.worker.executor import executing
from crosswind.system.orchestrator.worker.registry import Registry
from crosswind.system.orchestrator.worker.service import TaskService
from crosswind.system.orchestrator.worker.storage import ObjectStore

log = logging.getLogger(__name__)


def main(env: Mapping[str, str]) -> int:
    """Run a worker until SIGTERM or SIGINT. Return the exit code.

    0 after a signal; 2, with one line on stderr, if a setting is invalid or an address is taken
    """
    try:
        config = worker_config.from_environment(env)
        logs.configure(config.worker_id, config.log_level)
        asyncio.run(_serve(config))
    except settings.SettingError as error:
        print(f"crosswind.system.orchestrator.worker: {error}", file=sys.stderr)
        return 2
    except asyncio.CancelledError:
        # A signal stops the worker by cancelling its main task.
        log.info("Stopped")
    return 0


async def _serve(config: Config) -> None:
    """Serve until a signal cancels the task."""
    this_task = asyncio.current_task()
    assert this_task is not None
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, this_task.cancel)
    async with AsyncExitStack() as stack:
        registry = Registry(config.orchestrator, config.tls)
        stack.push_async_callback(registry.close)
        agent = Agent(config, registry, _random(config))
        await stack.enter_async_context(_grpc_server(config))
        await stack.enter_async_context(_http_server(config, agent, registry))
        await stack.enter_async_context(executing(config))
        # The worker is ready even if no control plane answers yet. The agent logs "Registered" later, when a leader
        # has accepted the worker.
        log.info("Worker ready")
        await agent.run()


def _random(config: Config) -> Random:
    return Random() if config.seed is None else Random(f"{config.seed}/{config.worker_id}")


@asynccontextmanager
async def _grpc_server(config: Config) -> AsyncIterator[None]:
    """Serve tasks over gRPC while the block runs. Raises SettingError if the address cannot be used."""
    server = make_server(config.tls)
    store = ObjectStore(config.store_endpoint)
    service = TaskService(config.cluster_id, store)
    worker_pb2_grpc.add_TaskServiceServicer_to_server(service, server)  # type: ignore[no-untyped-call]
    health_pb2_grpc.add_HealthServicer_to_server(health.aio.HealthServicer(), server)
    try:
        listen(server, config.listen_address, config.tls)
    except RuntimeError:
        raise settings.SettingError(
            f"LISTEN_ADDR={config.listen_address!r}: cannot listen there; is the port taken?"
        ) from None
    await server.start()
    # Create the store's client in advance only if the settings name a store. Otherwise the client may never be needed.
    warm_up_task = asyncio.create_task(store.warm_up()) if config.store_endpoint else None
    try:
        yield
    finally:
        if warm_up_task is not None:
            warm_up_task.cancel()
        await server.stop(grace=0.5)


@asynccontextmanager
async def _http_server(config: Config, agent: Agent, registry: Registry) -> AsyncIterator[None]:
    """Serve GET /health while the block runs. Raises SettingError if the address cannot be used."""

    async def answer_health(_: web.Request) -> web.Response:
        return web.json_response(
            {"worker": config.worker_id, "registered": agent.registered, "leader": registry.leader}
        )

    app = web.Application()
    app.router.add_get("/health", answer_health)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    try:
        try:
            await web.TCPSite(runner, *settings.split_address(config.http_address)).start()
        except OSError as error:
            raise settings.SettingError(
                f"HTTP_ADDR={config.http_address!r}: cannot listen there: {error}"
            ) from None
        yield
    finally:
        await runner.cleanup()
