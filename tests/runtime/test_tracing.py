"""Spans, with the real SDK."""

import subprocess
import sys
from contextlib import nullcontext

import pytest

from peerupgrade.base.telemetry.tracing import past_span, span, trace_variables


@pytest.fixture
def spans(monkeypatch):
    sdk = pytest.importorskip("opentelemetry.sdk.trace")
    from opentelemetry import trace
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor
    from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

    exporter, provider = InMemorySpanExporter(), sdk.TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "get_tracer", provider.get_tracer)
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    return exporter.get_finished_spans


def test_a_span_has_its_caller_as_parent(spans):
    with span("outer", version="2.0"), span("inner"):
        variables = trace_variables()
    inner, outer = spans()
    assert inner.parent.span_id == outer.context.span_id
    assert outer.attributes == {"peerupgrade.version": "2.0"}
    assert f"{inner.context.span_id:016x}" in variables["TRACEPARENT"]


def test_without_a_provider_nothing_is_recorded():
    """Other libraries import the API even if nobody wants spans."""
    pytest.importorskip("opentelemetry.trace")
    assert isinstance(span("step"), nullcontext)
    assert trace_variables() == {}


def test_the_same_text_means_the_same_trace(spans):
    for text in ("turn 1", "turn 1", "turn 2"):
        with span("step", trace=text):
            pass
    first, again, other = (one.context.trace_id for one in spans())
    assert first == again != other


def test_a_failure_is_marked_without_its_secrets(spans):
    with pytest.raises(ValueError, match="hunter2"), span("step"):
        raise ValueError("password=hunter2")
    (failed,) = spans()
    assert failed.status.description == "ValueError: password=***"
    assert not failed.events


def test_what_has_ended_keeps_its_times(spans):
    past_span("raise", 1_000, 2.5, nodes=3)
    (ended,) = spans()
    assert (ended.start_time, ended.end_time) == (1_000_000_000, 1_002_500_000)


def test_a_process_without_opentelemetry_does_not_import_it():
    code = """
import sys
from peerupgrade.runtime.node import Node
from peerupgrade.base.telemetry.tracing import past_span, span, trace_variables
with span("step"):
    assert trace_variables() == {}
past_span("raise", 1, 1)
assert not [name for name in sys.modules if name.startswith("opentelemetry")]
"""
    subprocess.run([sys.executable, "-c", code], check=True)
