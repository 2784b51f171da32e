// go-sql-driver/mysql behind the pool of database/sql. run.sh has the contract.
package main

import (
	"database/sql"
	"fmt"
	"os"
	"strconv"
	"time"

	_ "github.com/go-sql-driver/mysql"
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	client := must(strconv.Atoi(os.Getenv("CLIENT")))
	// Without interpolateParams, the driver prepares, executes and closes each statement.
	options := fmt.Sprintf("?tls=%t&interpolateParams=%t", os.Getenv("TLS") != "", os.Getenv("PREPARED") == "")
	db := must(sql.Open("mysql", os.ExpandEnv("$ACCOUNT:$MYSQL_PWD@tcp(127.0.0.1:$PORT)/shop")+options))
	db.SetMaxOpenConns(1)
	must(db.Exec("SET @client = ?", client))
	for n := 1; ; n++ {
		if _, err := os.Stat("stop"); err == nil {
			return
		}
		tx := must(db.Begin())
		must(tx.Exec(os.Getenv("INSERT"), n))
		must(tx.Exec(os.Getenv("UPDATE"), client))
		check(tx.Commit())
		time.Sleep(must(time.ParseDuration(os.Getenv("PAUSE_MS") + "ms")))
		var round, port int
		check(db.QueryRow(os.Getenv("SELECT"), client).Scan(&round, &port))
		fmt.Println("round", round, port)
	}
}
