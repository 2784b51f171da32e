"""PyMySQL, which turns autocommit off and has only SQL's PREPARE. run.sh has the contract."""

import time
from os import environ as env, path

import pymysql

tls = {"ssl": {"ca": "cacert.pem"}} if env["TLS"] else {"ssl_disabled": True}
db = pymysql.connect(
    host="127.0.0.1", port=int(env["PORT"]), user=env["ACCOUNT"], password=env["MYSQL_PWD"], database="shop", **tls
)
cursor, client, n = db.cursor(), int(env["CLIENT"]), 0


def execute(name, value):
    if env["PREPARED"]:
        if n == 1:
            cursor.execute(f"PREPARE s_{name} FROM %s", [env[name]])
        cursor.execute("SET @value = %s", [value])
        cursor.execute(f"EXECUTE s_{name} USING @value")
    else:
        cursor.execute(env[name].replace("?", "%s"), [value])


cursor.execute("SET @client = %s", [client])
while not path.exists("stop"):
    n += 1
    execute("INSERT", n)
    execute("UPDATE", client)
    db.commit()
    time.sleep(int(env["PAUSE_MS"]) / 1000)
    execute("SELECT", client)
    print("round %d %d" % cursor.fetchone())
