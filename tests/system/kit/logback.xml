<configuration>
  <appender name="stderr" class="ch.qos.logback.core.ConsoleAppender">
    <target>System.err</target>
    <encoder><pattern>%d %p %m%n%ex{1}</pattern></encoder>
  </appender>
  <root level="${log.level:-INFO}"><appender-ref ref="stderr"/></root>
</configuration>
