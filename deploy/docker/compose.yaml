# Three masters and two workers. Workers keep no data: the progress is in the target.
# Keep each command on one line: `make package-test` runs them.
name: dm

x-member: &member
  build: {context: ../.., dockerfile: deploy/docker/Dockerfile}
  restart: unless-stopped
  # A process needs up to ten seconds to finish its transactions. A worker with many sources first hands them over, for up to 60 s.
  stop_grace_period: 75s
  environment:
    DM_MASTER_ADDR: master1:8261,master2:8261,master3:8261
    # The first process creates this file. It admits the members and dmctl.
    DM_TOKEN_FILE: /var/lib/dm-token/token
  volumes: ["token:/var/lib/dm-token"]

services:
  master1:
    <<: *member
    command: dm-master --name=master1 --master-addr=master1:8261 --peer-urls=http://master1:8291 --initial-cluster=master1=http://master1:8291,master2=http://master2:8291,master3=http://master3:8291
    volumes: ["master1:/var/lib/dm", "token:/var/lib/dm-token"]
    ports: ["127.0.0.1:8261:8261"]
  master2:
    <<: *member
    command: dm-master --name=master2 --master-addr=master2:8261 --peer-urls=http://master2:8291 --initial-cluster=master1=http://master1:8291,master2=http://master2:8291,master3=http://master3:8291
    volumes: ["master2:/var/lib/dm", "token:/var/lib/dm-token"]
    ports: ["127.0.0.1:8361:8261"]
  master3:
    <<: *member
    command: dm-master --name=master3 --master-addr=master3:8261 --peer-urls=http://master3:8291 --initial-cluster=master1=http://master1:8291,master2=http://master2:8291,master3=http://master3:8291
    volumes: ["master3:/var/lib/dm", "token:/var/lib/dm-token"]
    ports: ["127.0.0.1:8461:8261"]
  worker1:
    <<: *member
    command: dm-worker --name=worker1 --worker-addr=worker1:8262 --join=master1:8261,master2:8261,master3:8261
  worker2:
    <<: *member
    command: dm-worker --name=worker2 --worker-addr=worker2:8262 --join=master1:8261,master2:8261,master3:8261

volumes:
  master1:
  master2:
  master3:
  token:
