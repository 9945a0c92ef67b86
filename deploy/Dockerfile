# docker build -f deploy/Dockerfile -t flaredb .
ARG PYTHON=docker.io/library/python:3.14-slim

FROM ${PYTHON} AS build
RUN apt-get update && apt-get install --yes --no-install-recommends tini
WORKDIR /build
COPY requirements/run.txt requirements/s3.txt requirements/
RUN python3 -m venv /opt/flaredb \
    && /opt/flaredb/bin/pip install --no-cache-dir --require-hashes -r requirements/run.txt -r requirements/s3.txt
COPY pyproject.toml README.md LICENSE ./
COPY src src
RUN /opt/flaredb/bin/pip install --no-cache-dir --no-deps --no-build-isolation . \
    && /opt/flaredb/bin/pip uninstall --yes setuptools pip

FROM ${PYTHON}
# The group is for platforms that choose a user id for each container, as OpenShift does: it is always in group 0.
RUN useradd --uid 10001 --home-dir /data flaredb && install -d -o flaredb -g root -m 0770 /data /backups
# The base image has no bytecode of Python's own library, and containers cannot save it: each health check would compile it.
RUN python3 -m compileall -q -x 'site-packages|test' "$(python3 -c 'import os; print(os.path.dirname(os.__file__))')"
COPY --from=build /usr/bin/tini-static /usr/bin/tini
COPY --from=build /opt/flaredb /opt/flaredb
ENV PATH=/opt/flaredb/bin:$PATH
USER 10001
WORKDIR /data
VOLUME /data
EXPOSE 2379 2380 20160 20170 20180
# A store answers at port 20180, a member of PD at 2379. A certificate is valid for localhost; where a process listens
# at one address only, that is the host name's. "exec" leaves no process behind when a check takes too long.
HEALTHCHECK --interval=15s --timeout=15s --start-period=60s \
    CMD exec flaredb ctl ready --all localhost:20180 localhost:2379 $(hostname):20180 $(hostname):2379
# The kernel ignores a signal for the first process of a container until that process handles it. So without tini, a
# process that is still starting would not stop.
ENTRYPOINT ["tini", "-s", "--", "flaredb"]
CMD ["--help"]
