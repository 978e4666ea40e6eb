# Uses the same Debian release and packages as scripts/plain-machine.sh.
FROM debian:trixie
RUN apt-get update -qq && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
      ca-certificates procps nodejs npm python3-pip git && \
    useradd --create-home --shell /bin/bash dev
