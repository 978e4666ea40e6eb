# Uses the same Debian release and packages as scripts/plain-machine.sh. On arm64, the tests also need Chromium.
FROM debian:trixie
ENV LANG=C.UTF-8
RUN apt-get update -qq && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
      ca-certificates procps nodejs npm python3-pip git \
      $([ "$(uname -m)" = x86_64 ] || echo chromium) && \
    useradd --create-home --shell /bin/bash dev
