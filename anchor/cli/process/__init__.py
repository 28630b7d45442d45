"""Process management for the command line.

==================  ====================================================================
``children.py``     child processes that exit with their parent, and their output
``event_queue.py``  delivers events from threads and signal handlers to one thread
``reaper.py``       kills a command's process group if this process is killed
``pid1.py``         reaps orphans and forwards signals when running as PID 1
``sanitize.py``     resets inherited state: closed streams, signals, library variables
==================  ====================================================================
"""
