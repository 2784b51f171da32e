-- sysbench's own oltp_read_write, with the statements of run.sh added to each transaction.
require("oltp_read_write")
local ffi = require("ffi")
ffi.cdef("int usleep(unsigned int);")

local client, n = os.getenv("CLIENT"), 0
local oltp_begin, oltp_event = begin, event

local function sql(name, value)
   return (os.getenv(name):gsub("?", value))
end

function begin()
   oltp_begin()
   -- This lock prevents deadlocks between the sysbench processes.
   con:query("UPDATE sbtest1 SET k = k + 1 WHERE id = 0")
   con:query(sql("INSERT", n))
   con:query(sql("UPDATE", client))
end

-- sysbench retries after some errors, which leaves a gap in the printed rounds.
function event()
   if n == 0 then con:query("SET @client = " .. client) end
   n = n + 1
   oltp_event()
   ffi.C.usleep(os.getenv("PAUSE_MS") * 1000)
   print("round", con:query_row(sql("SELECT", client)))
   io.flush()
   return io.open("stop") ~= nil
end
