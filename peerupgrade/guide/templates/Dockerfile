# An agent. In a clone of the repository:
#   docker build --file peerupgrade/guide/templates/Dockerfile --tag peerupgrade:0.7.0.dev0 .
# As a sidecar it runs alone. To run your program with it, start your own Dockerfile with
# `FROM peerupgrade:0.7.0.dev0`, install the program there, and set PEERUPGRADE_RUN.
ARG PYTHON=docker.io/library/python:3.15-slim

FROM ${PYTHON} AS build
WORKDIR /src
COPY pyproject.toml README.md ./
COPY peerupgrade peerupgrade
RUN python3 -m venv /opt/peerupgrade \
    && /opt/peerupgrade/bin/pip install --no-cache-dir '.[kubernetes]'

FROM ${PYTHON}
COPY --from=build /opt/peerupgrade /opt/peerupgrade
RUN useradd --system --uid 10001 --no-create-home peerupgrade \
    && install --directory --owner=peerupgrade /var/lib/peerupgrade
# The state has a directory below the volume, because only its owner may close it to other users.
ENV PATH=/opt/peerupgrade/bin:$PATH \
    PEERUPGRADE_STATE_DIR=/var/lib/peerupgrade/state \
    PEERUPGRADE_LISTEN=127.0.0.1:8008
USER 10001
VOLUME /var/lib/peerupgrade
HEALTHCHECK --interval=5s --start-period=30s \
    CMD ["python3", "-c", "import urllib.request as r; r.urlopen('http://127.0.0.1:8008/readyz')"]
ENTRYPOINT ["peerupgrade"]
CMD ["node"]
