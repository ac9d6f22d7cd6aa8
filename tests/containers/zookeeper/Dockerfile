# The base image only provides a shell. images.py adds Java, its shared libraries and the jars to this directory.
FROM milena.dev/kafka:dev
COPY . /zookeeper
ENV PATH=/zookeeper/java/bin:/usr/bin LD_LIBRARY_PATH=/zookeeper/lib CLASSPATH=/zookeeper:/zookeeper/jars/*
CMD ["/zookeeper/zookeeper-server"]
