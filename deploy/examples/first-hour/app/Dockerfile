FROM busybox:1.37
COPY www /www
CMD ["sh", "-c", "trap exit TERM; httpd -f -p 8000 -h /www & wait"]
