"""The agent respects the standard variables of OpenTelemetry."""

import sys
from types import SimpleNamespace

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from peerupgrade.agent.output.log_and_traces import tracing

GRPC = "opentelemetry.exporter.otlp.proto.grpc.trace_exporter"


@pytest.fixture
def provider_with(monkeypatch):
    """Return the provider that the agent installs with some variables; None if there is none."""

    def start(**variables):
        found = [None]
        monkeypatch.setattr(trace, "set_tracer_provider", found.append)
        for name, value in {"EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:9", **variables}.items():
            monkeypatch.setenv(f"OTEL_{name}", value)
        with tracing("n1", "shop"):
            pass
        if found[-1] is not None:
            found[-1].shutdown()
        return found[-1]

    return start


def test_given_attributes_override_those_of_the_agent(provider_with):
    found = provider_with(RESOURCE_ATTRIBUTES="service.name=web,team=a").resource.attributes
    assert (found["service.name"], found["team"], found["service.instance.id"]) == (
        "web",
        "a",
        "n1",
    )


@pytest.mark.parametrize("variables", [{"TRACES_EXPORTER": "none"}, {"SDK_DISABLED": "True"}])
def test_traces_can_be_turned_off(provider_with, variables):
    assert provider_with(**variables) is None


def test_the_protocol_chooses_the_exporter(provider_with, monkeypatch, caplog):
    monkeypatch.setitem(sys.modules, GRPC, None)
    assert provider_with(EXPORTER_OTLP_PROTOCOL="grpc") is None
    assert "pip install opentelemetry-exporter-otlp-proto-grpc" in caplog.text
    monkeypatch.setitem(sys.modules, GRPC, SimpleNamespace(OTLPSpanExporter=InMemorySpanExporter))
    assert provider_with() is not None
    monkeypatch.setitem(sys.modules, GRPC, None)
    assert provider_with(EXPORTER_OTLP_TRACES_PROTOCOL="http/protobuf") is not None
